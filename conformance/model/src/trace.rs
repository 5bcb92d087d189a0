//! Renders a path as a readable trace, and parses a recorded path for replay.

use std::sync::Arc;

use fencelock::model::Reply;
use fencelock_reference::planted::with_planted_bug;

use crate::context::{Bug, Rule, RunContext, Violation};
use crate::event::Event;
use crate::server::START;
use crate::setting::Setting;
use crate::world::World;

/// Formats a value that the server sent.
pub(crate) fn value(reply: &Reply) -> String {
    match reply {
        Reply::Text(text) => String::from_utf8_lossy(text).into_owned(),
        Reply::Int(number) => number.to_string(),
        Reply::List(parts) => {
            let parts: Vec<String> = parts.iter().map(value).collect();
            format!("[{}]", parts.join(" "))
        }
        other => format!("{other:?}").chars().take(100).collect(),
    }
}

/// The trace of a path, with the rule that it breaks, if any.
#[derive(Clone, Debug)]
pub struct Story {
    /// A readable description of each step.
    pub lines: Vec<String>,
    /// The steps as words, from which the path can be replayed.
    pub words: String,
    /// The violation at the end of the path.
    pub violation: Option<Violation>,
}

/// Calls `run` with the bug planted, if it is one in the client's logic.
pub(crate) fn with_bug<T>(bug: Option<Bug>, run: impl FnOnce() -> T) -> T {
    with_planted_bug(bug.and_then(Bug::in_logic), run)
}

/// Replays a path and renders its trace. It ends with `end`, unless a step breaks a rule first.
pub(crate) fn story(
    setting: &Arc<Setting>,
    bug: Option<Bug>,
    path: &[Event],
    end: Option<Violation>,
    disabled_rule: Option<Rule>,
) -> Story {
    with_bug(bug, || {
        let mut ctx = RunContext::new(setting, bug);
        ctx.disabled_rule = disabled_rule;
        let mut world = World::new(setting, &mut ctx);
        let mut story = Story { lines: Vec::new(), words: words(path), violation: None };
        for (at, &event) in path.iter().enumerate() {
            ctx.notes = Some(Vec::new());
            let outcome = world.apply(event, &mut ctx);
            let passed = world.now.since(START).as_secs_f64();
            story.lines.push(format!("{:4}. {passed:9.3} s  {event}", at + 1));
            story.lines.append(&mut ctx.notes.take().unwrap_or_default());
            if let Err(violation) = outcome {
                story.lines.push(format!("  ⇒ {violation}"));
                story.violation = Some(violation);
                return story;
            }
        }
        if let Some(violation) = end {
            story.lines.push(format!("  ⇒ {violation}"));
            story.violation = Some(violation);
        }
        story
    })
}

pub(crate) fn words(path: &[Event]) -> String {
    path.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
}

/// Parses the words of a recorded path. Fails with a message if a step is not enabled.
pub(crate) fn path(
    setting: &Arc<Setting>,
    bug: Option<Bug>,
    words: &str,
) -> Result<Vec<Event>, String> {
    with_bug(bug, || find_path(setting, bug, words))
}

fn find_path(setting: &Arc<Setting>, bug: Option<Bug>, words: &str) -> Result<Vec<Event>, String> {
    let mut ctx = RunContext::new(setting, bug);
    let mut world = World::new(setting, &mut ctx);
    let mut path = Vec::new();
    for word in words.split_whitespace() {
        let events = world.events();
        let found = events.iter().find(|event| event.to_string() == word);
        let event = *found.ok_or_else(|| {
            let (before, possible) = (self::words(&path), self::words(&events));
            format!("{word} is not possible after {before:?}; possible steps: {possible}")
        })?;
        path.push(event);
        // Ignore a violation here: it is reported when the path is replayed.
        let _ = world.apply(event, &mut ctx);
    }
    Ok(path)
}
