//! Sizes as Kubernetes writes them, for flags that etcd does not have. Its own flags take plain numbers
//! only, so that a rollback to etcd starts with the same values.

/// The bytes in a size such as `4096`, `256Mi`, `1.5GiB` or `2G`, rounded down.
///
/// # Errors
///
/// It is no size, or too large.
pub fn parse(text: &str) -> Result<usize, &'static str> {
    bytes(text).ok_or("expected a size such as 268435456, 256Mi or 2G")
}

fn bytes(text: &str) -> Option<usize> {
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let factor: u128 = match unit.strip_suffix('B').unwrap_or(unit) {
        "" => return number.parse().ok(),
        "k" | "K" => 1000,
        "M" => 1_000_000,
        "G" => 1_000_000_000,
        "T" => 1_000_000_000_000,
        "Ki" => 1 << 10,
        "Mi" => 1 << 20,
        "Gi" => 1 << 30,
        "Ti" => 1 << 40,
        _ => return None,
    };
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = format!("{whole}{fraction}").parse().ok().filter(|_| !whole.is_empty())?;
    let scale = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    (digits.checked_mul(factor)? / scale).try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_are_binary_or_decimal() {
        let sizes = ["7", "256Mi", "1.5GiB", "2G", "1kB"].map(parse);
        assert_eq!(sizes, [7, 256 << 20, 3 << 29, 2_000_000_000, 1000].map(Ok));
        // To Kubernetes, `m` is a thousandth.
        for invalid in ["", "Mi", "256m", "-1Mi", "1.5", "1.2.3G", "1 Gi", "99999999Ti"] {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
    }
}
