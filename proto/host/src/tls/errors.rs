//! Errors of handshakes in the words of Go's TLS library, which operators and scripts look for.

use std::error::Error as StdError;
use std::io;
use tokio_rustls::rustls::{
    AlertDescription, CertificateError, Error, PeerIncompatible, PeerMisbehaved,
};

/// The error in one line. Errors that Go does not have keep their own text.
#[must_use]
pub fn go_error_text(error: &io::Error) -> String {
    if error.kind() == io::ErrorKind::UnexpectedEof {
        return String::from("EOF");
    }
    if error.kind() == io::ErrorKind::TimedOut {
        return String::from("i/o timeout");
    }
    handshake_error_text(error).unwrap_or_else(|| error.to_string())
}

/// The text of a TLS error, if it is one: such as a rejected certificate, which no retry will mend.
/// A server may report it only after the handshake, so it can be the source of other errors.
pub fn handshake_error_text(error: &io::Error) -> Option<String> {
    tls_error(error).map(tls_error_text)
}

/// Whether the other side has ended a connection with an alert, as it does if it refuses a certificate.
#[must_use]
pub fn is_alert(error: &io::Error) -> bool {
    matches!(tls_error(error), Some(Error::AlertReceived(_)))
}

fn tls_error(error: &io::Error) -> Option<&Error> {
    let mut next = error.get_ref().map(|cause| cause as &(dyn StdError + 'static));
    while let Some(cause) = next {
        if let Some(found) = cause.downcast_ref::<Error>() {
            return Some(found);
        }
        next = match cause.downcast_ref::<io::Error>() {
            Some(error) => error.get_ref().map(|cause| cause as _),
            None => cause.source(),
        };
    }
    None
}

fn tls_error_text(error: &Error) -> String {
    match error {
        Error::NoCertificatesPresented => String::from("tls: client didn't provide a certificate"),
        Error::AlertReceived(alert) => match alert_text(*alert) {
            Some(text) => format!("remote error: tls: {text}"),
            None => format!("remote error: {alert:?}"),
        },
        Error::PeerIncompatible(PeerIncompatible::NoSignatureSchemesInCommon) => {
            String::from("tls: peer doesn't support any of the certificate's signature algorithms")
        }
        // Go takes any text there. rustls has no option for that, and the handshake's hash covers the name.
        Error::PeerMisbehaved(PeerMisbehaved::ServerNameMustContainOneHostName) => String::from(
            "tls: the client's server name (SNI) is invalid: set it to a host name without a port",
        ),
        Error::General(why) => why.clone(),
        Error::InvalidMessage(_) => {
            String::from("tls: first record does not look like a TLS handshake")
        }
        Error::InvalidCertificate(CertificateError::Other(why)) => why.to_string(),
        // The certificate has none of the names that a flag allows.
        Error::InvalidCertificate(CertificateError::NotValidForName) => {
            String::from("client certificate authentication failed")
        }
        Error::InvalidCertificate(why) => {
            let known = match why {
                CertificateError::UnknownIssuer => "certificate signed by unknown authority",
                CertificateError::Expired
                | CertificateError::ExpiredContext { .. }
                | CertificateError::NotValidYet
                | CertificateError::NotValidYetContext { .. } => {
                    "certificate has expired or is not yet valid"
                }
                CertificateError::InvalidPurpose
                | CertificateError::InvalidPurposeContext { .. } => {
                    "certificate specifies an incompatible key usage"
                }
                why => return format!("tls: failed to verify certificate: x509: {why}"),
            };
            format!("tls: failed to verify certificate: x509: {known}")
        }
        other => other.to_string(),
    }
}

/// Go's text for an alert from the peer.
fn alert_text(alert: AlertDescription) -> Option<&'static str> {
    Some(match alert {
        AlertDescription::BadCertificate => "bad certificate",
        AlertDescription::CertificateExpired => "expired certificate",
        AlertDescription::CertificateRequired => "certificate required",
        AlertDescription::CertificateRevoked => "revoked certificate",
        AlertDescription::CertificateUnknown => "unknown certificate",
        AlertDescription::DecryptError => "error decrypting message",
        AlertDescription::HandshakeFailure => "handshake failure",
        AlertDescription::InternalError => "internal error",
        AlertDescription::ProtocolVersion => "protocol version not supported",
        AlertDescription::UnknownCA => "unknown certificate authority",
        AlertDescription::UnsupportedCertificate => "unsupported certificate",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operators_read_what_they_know() {
        let failed = |error| go_error_text(&io::Error::new(io::ErrorKind::InvalidData, error));
        let alert = Error::AlertReceived(AlertDescription::BadCertificate);
        assert_eq!(failed(alert), "remote error: tls: bad certificate");
        let none = failed(Error::NoCertificatesPresented);
        assert_eq!(none, "tls: client didn't provide a certificate");
        assert_eq!(go_error_text(&io::ErrorKind::UnexpectedEof.into()), "EOF");
        // An alert after the handshake arrives as the source of an HTTP error.
        let alert = Error::AlertReceived(AlertDescription::CertificateRequired);
        let behind = io::Error::other(io::Error::new(io::ErrorKind::InvalidData, alert));
        assert_eq!(
            handshake_error_text(&behind).as_deref(),
            Some("remote error: tls: certificate required")
        );
        assert_eq!(handshake_error_text(&io::Error::other("a broken pipe")), None);
    }
}
