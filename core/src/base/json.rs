//! A minimal JSON writer for the few values that bindings receive as JSON.

use std::fmt::Write as _;

/// A builder for a JSON object.
#[derive(Debug)]
pub struct Object(String);

impl Default for Object {
    fn default() -> Self {
        Self::new()
    }
}

impl Object {
    /// An object without members.
    pub fn new() -> Self {
        Self("{".to_owned())
    }

    /// Adds a member whose value is already encoded as JSON.
    #[must_use]
    pub fn raw(mut self, name: &str, json: impl std::fmt::Display) -> Self {
        let comma = if self.0.len() > 1 { "," } else { "" };
        let _ = write!(self.0, "{comma}\"{name}\":{json}");
        self
    }

    /// Adds a string member.
    #[must_use]
    pub fn text(self, name: &str, text: &str) -> Self {
        let json = quoted(text);
        self.raw(name, json)
    }

    /// Like [`raw`](Self::raw), but omits the member if the value is `None`.
    #[must_use]
    pub fn maybe(self, name: &str, json: Option<impl std::fmt::Display>) -> Self {
        match json {
            Some(json) => self.raw(name, json),
            None => self,
        }
    }

    /// Closes the object and returns its JSON.
    pub fn end(mut self) -> String {
        self.0.push('}');
        self.0
    }
}

/// Encodes an array from items that are already encoded as JSON.
pub fn list(items: impl Iterator<Item = String>) -> String {
    let items: Vec<_> = items.collect();
    format!("[{}]", items.join(","))
}

/// Encodes a string as JSON.
pub fn quoted(text: &str) -> String {
    let mut json = String::with_capacity(text.len() + 2);
    json.push('"');
    for letter in text.chars() {
        match letter {
            '"' | '\\' => json.extend(['\\', letter]),
            '\0'..='\x1f' | '\x7f' => {
                let _ = write!(json, "\\u{:04x}", u32::from(letter));
            }
            _ => json.push(letter),
        }
    }
    json.push('"');
    json
}
