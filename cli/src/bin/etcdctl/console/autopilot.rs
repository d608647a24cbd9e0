//! The autopilot's status, in the words of `etcdctl autopilot status`.

use crate::autopilot::{
    Condition, MEMBER_HEADS, best_page, member_activities, member_row, summary,
};
use crate::client::CtlClient;
use crate::cluster_state::ANSWER_TIMEOUT;
use serde_json::{Value, json};

/// Null if no endpoint tells it: most servers have no autopilot, and the members' table says who is down.
pub(super) async fn status(client: &CtlClient) -> Value {
    // An endpoint that hangs must not hold up what the others tell.
    let mut client = client.clone();
    client.limit = ANSWER_TIMEOUT;
    let Ok(page) = best_page(&client).await else { return Value::Null };
    let rows: Vec<_> = page.members.iter().map(|member| member_row(&page, member)).collect();
    json!({
        "isAtRest": Condition::of(&page) == Condition::AtRest,
        "summary": summary(&page),
        "heads": MEMBER_HEADS,
        "rows": rows,
        "activities": member_activities(&page),
    })
}
