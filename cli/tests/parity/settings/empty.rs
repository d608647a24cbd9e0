//! Every setting without a value, in each form that a template with an unset variable leaves.

use crate::choices::{Setting, Values, setting};
use crate::input::Input;
use crate::{in_force, judge_each};
use keel_process::parser::flags::{FlagEffect, GROUPS, Kind};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The groups of flags that etcd lacks. The tests of `protection` in the server's command line cover them.
const OWN_GROUPS: [&str; 3] = ["Autopilot", "Shadow", "Beyond etcd"];

#[test]
fn an_empty_value_puts_in_force_what_it_does_in_etcd() {
    let groups = GROUPS.iter().filter(|group| !OWN_GROUPS.contains(&group.name));
    let flags = groups.flat_map(|group| group.flags);
    // Any value of a flag without an effect means the same.
    let inputs = flags.filter(|flag| flag.does == FlagEffect::Acts).flat_map(|flag| {
        let values = if flag.kind == Kind::List { Values::Lists(&[]) } else { Values::Texts(&[]) };
        inputs(&setting(flag.name, values).at(flag.keys().join(".").leak()), &[])
    });
    judge_each(inputs, in_force::judge);
}

/// The inputs in which one setting is empty, each with a name. The others have their first value.
pub(crate) fn inputs(empty: &Setting, others: &[Setting]) -> Vec<(String, Input)> {
    let others = Vec::from_iter(others.iter().filter(|other| other.key != empty.key));
    let mut inputs = Vec::new();
    if !empty.flag.is_empty() {
        let flags = others.iter().map(|other| format!("--{}={}", other.flag, first_text(other)));
        let flags = Vec::from_iter(flags);
        let flag = format!("--{}=", empty.flag);
        let variable = format!("ETCD_{}", empty.flag.to_uppercase().replace('-', "_"));
        let line = [&flags[..], std::slice::from_ref(&flag)].concat();
        inputs.push((flag, Input::of_line(line, BTreeMap::new())));
        inputs.push((variable.clone(), Input::of_line(flags, [(variable, String::new())].into())));
    }
    let mut values = vec![json!(null), json!("")];
    if matches!(empty.values, Values::Lists(_)) {
        values.extend([json!([]), json!([""])]);
    }
    for value in values {
        let mut file = json!({});
        for other in &others {
            *at(&mut file, other.key) = first_text(other).into();
        }
        let name = format!("{}: {value}", empty.key);
        *at(&mut file, empty.key) = value;
        inputs.push((name, Input::of_file(file.to_string())));
    }
    inputs
}

fn first_text(setting: &Setting) -> &'static str {
    let Values::Texts([first, ..]) = setting.values else { panic!("{} has no text", setting.key) };
    first
}

/// The value that some keys lead to, with dots between them.
fn at<'a>(file: &'a mut Value, keys: &str) -> &'a mut Value {
    keys.split('.').fold(file, |section, key| &mut section[key])
}
