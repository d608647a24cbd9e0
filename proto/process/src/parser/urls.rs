//! The parsers of flags that list URLs and hosts.

use super::flags::FlagText;
use keel_host::settings::SettingError;
use keel_host::settings::endpoint::refuse_credentials;
use keel_machine::listen_address::listen_address;
use keel_server::config::Listen;
use keel_wire::messages::urls::{list, normalize_url, split_host_port};

/// URLs at which others reach this member.
pub(super) fn advertised(flag: FlagText<'_>) -> Result<Vec<String>, SettingError> {
    let text = without_fragments(flag.text());
    refuse_passwords(flag, text.split(','))?;
    let urls = list(&text).map_err(|why| flag.refused(why))?;
    match urls.iter().find(|url| split_host_port(url).0.is_empty()) {
        Some(url) => Err(flag.refused(format!("unexpected empty host ({url})"))),
        None => Ok(urls),
    }
}

/// URLs to listen on, each once.
pub(super) fn listened(flag: FlagText<'_>) -> Result<Vec<Listen>, SettingError> {
    let urls = without_fragments(flag.text());
    refuse_passwords(flag, urls.split(','))?;
    let mut all = Vec::new();
    for text in urls.split(',').filter(|_| !flag.text().is_empty()) {
        if text.trim().is_empty() {
            return Err(flag.refused("the list has an empty item: fill it, or remove its comma"));
        }
        let url = normalize_url(text).map_err(|why| flag.refused(why))?;
        let addr = listen_address(&url).map_err(|why| flag.refused(why))?;
        if all.iter().all(|one: &Listen| one.url != url) {
            all.push(Listen { url, addr });
        }
    }
    Ok(all)
}

/// Members as `name=url`, or none.
pub(super) fn members(flag: FlagText<'_>) -> Result<Option<String>, SettingError> {
    let Some(members) = flag.plain::<Option<String>>()? else { return Ok(None) };
    let members = without_fragments(&members);
    let urls =
        members.split(',').map(|member| member.split_once('=').map_or(member, |(_, url)| url));
    refuse_passwords(flag, urls)?;
    Ok(Some(members))
}

/// etcd takes a user and a password in a URL, logs them, and gives them to whoever lists the members. This comes before
/// any other check, whose message would quote the URL.
fn refuse_passwords<'a>(
    flag: FlagText<'_>,
    mut urls: impl Iterator<Item = &'a str>,
) -> Result<(), SettingError> {
    urls.try_for_each(refuse_credentials).map_err(|why| flag.refused(why))
}

/// systemd leaves a comment behind a quoted value in the variable. To etcd that is a URL's fragment, and does no harm.
fn without_fragments(list: &str) -> String {
    let cut = |item: &str| {
        let url = item.find("://").unwrap_or(item.len());
        let end = item[url..].find('#').map_or(item.len(), |fragment| url + fragment);
        // What stands in the place of the port may be the beginning of a password, which has to be refused whole.
        let (_, port) = split_host_port(item[..end].trim());
        let is_password =
            item[end..].contains('@') && port.is_some_and(|port| port.parse::<u16>().is_err());
        String::from(if is_password { item } else { &item[..end] })
    };
    Vec::from_iter(list.split(',').map(cut)).join(",")
}

/// URLs of other members, or none.
pub(super) fn optional(flag: FlagText<'_>) -> Result<Vec<String>, SettingError> {
    refuse_passwords(flag, flag.text().split(','))?;
    match flag.text().trim() {
        "" => Ok(Vec::new()),
        text => list(text).map_err(|why| flag.invalid(why)),
    }
}

/// Origins of web pages, `*`, or none.
pub(super) fn origins(flag: FlagText<'_>) -> Result<Vec<String>, SettingError> {
    refuse_passwords(flag, flag.text().split(','))?;
    match flag.text() {
        "" => Ok(Vec::new()),
        "*" => Ok(vec![String::from("*")]),
        text => {
            text.split(',').map(|url| normalize_url(url).map_err(|why| flag.invalid(why))).collect()
        }
    }
}

/// Host names. As in etcd, an empty one counts.
pub(super) fn hosts(flag: FlagText<'_>) -> Result<Vec<String>, SettingError> {
    Ok(flag.text().split(',').map(String::from).collect())
}
