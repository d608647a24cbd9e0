//! The commands of etcd's tools, so that each program can name another one that has what it lacks.

/// The commands of etcdctl, in alphabetical order.
pub const ETCDCTL: &[&str] = &[
    "alarm disarm",
    "alarm list",
    "auth disable",
    "auth enable",
    "auth status",
    "autopilot quarantine delete",
    "autopilot quarantine list",
    "autopilot quarantine restore",
    "autopilot recover",
    "autopilot status",
    "check datascale",
    "check perf",
    "compaction",
    "completion",
    "console",
    "defrag",
    "del",
    "downgrade cancel",
    "downgrade enable",
    "downgrade validate",
    "elect",
    "endpoint hashkv",
    "endpoint health",
    "endpoint status",
    "get",
    "lease grant",
    "lease keep-alive",
    "lease list",
    "lease revoke",
    "lease timetolive",
    "lock",
    "ls",
    "make-mirror",
    "member add",
    "member list",
    "member promote",
    "member remove",
    "member update",
    "move-leader",
    "options",
    "put",
    "put-back",
    "role add",
    "role delete",
    "role get",
    "role grant-permission",
    "role list",
    "role revoke-permission",
    "shadow status",
    "snapshot save",
    "top",
    "txn",
    "usage",
    "user add",
    "user delete",
    "user get",
    "user grant-role",
    "user list",
    "user passwd",
    "user revoke-role",
    "version",
    "watch",
];

/// The commands of etcdutl, in alphabetical order.
pub const ETCDUTL: &[&str] = &[
    "archive changes",
    "archive prune",
    "archive restore",
    "archive status",
    "archive verify",
    "completion",
    "defrag",
    "hashkv",
    "inspect diff",
    "inspect export",
    "inspect history",
    "inspect keys",
    "inspect log",
    "inspect state",
    "inspect verify",
    "migrate",
    "snapshot restore",
    "snapshot salvage",
    "snapshot status",
    "version",
];

/// The command under the same name in another tool.
pub(super) fn elsewhere(tool: &str, names: &[&str]) -> Option<String> {
    let name = names.join(" ");
    let is_named = |command: &&str| {
        command.strip_prefix(&*name).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
    };
    let tools = [("etcdctl", ETCDCTL), ("etcdutl", ETCDUTL)];
    let mut others = tools.into_iter().filter(|(other, _)| *other != tool);
    let (other, _) = others.find(|(_, commands)| commands.iter().any(is_named))?;
    Some(format!("{other} {name}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_tool_has_the_command() {
        for (tool, words, expected) in [
            ("etcdctl", "snapshot salvage", Some("etcdutl snapshot salvage")),
            ("etcdctl", "inspect", Some("etcdutl inspect")),
            ("etcdctl", "ins", None),
            ("etcdctl", "put", None),
            ("etcdutl", "put", Some("etcdctl put")),
            ("etcd", "defrag", Some("etcdctl defrag")),
        ] {
            let names: Vec<&str> = words.split(' ').collect();
            assert_eq!(elsewhere(tool, &names).as_deref(), expected, "{tool} {words}");
        }
    }
}
