//! Makes messages safe to print. Names of keys and files, cells and replies may hold escape sequences, which
//! a terminal would obey.

use std::fmt::{Display, Write};

/// Returns the text with an escape like `\u001b` for each control character except tab and line feed, and for
/// each Unicode bidirectional override. If the text is JSON, its meaning is unchanged.
pub fn printable(text: impl Display) -> String {
    let mut safe = String::new();
    for letter in text.to_string().chars() {
        let reorders = matches!(letter, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        if reorders || letter.is_control() && !matches!(letter, '\t' | '\n') {
            let _ = write!(safe, "\\u{:04x}", u32::from(letter));
        } else {
            safe.push(letter);
        }
    }
    safe
}

#[cfg(test)]
mod tests {
    use super::printable;

    #[test]
    fn controls_are_escaped_and_json_keeps_its_meaning() {
        let text = "Zürich\t\x1b[2J\r\u{9b}\u{202e}\n";
        assert_eq!(printable(text), "Zürich\t\\u001b[2J\\u000d\\u009b\\u202e\n");
        let json = printable(serde_json::json!(text));
        assert_eq!(serde_json::from_str::<String>(&json).expect("JSON"), text);
    }
}
