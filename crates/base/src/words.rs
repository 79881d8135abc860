//! Singular and plural after counts, in messages for people.

/// Formats a count before a plural phrase: "2 keys are left". For a count of one, the phrase's first noun and
/// the verb after that noun become singular: "1 key is left".
#[must_use]
pub fn counted(count: impl std::fmt::Display, plural: &str) -> String {
    if count.to_string() != "1" {
        return format!("{count} {plural}");
    }
    let mut words: Vec<String> = plural.split(' ').map(str::to_owned).collect();
    let mut rest = words.iter_mut().skip_while(|word| !word.ends_with('s'));
    if let Some(noun) = rest.next() {
        let endings = [("ies", "y"), ("xes", "x"), ("shes", "sh"), ("s", "")];
        let singular = |(many, one)| Some(format!("{}{one}", noun.strip_suffix(many)?));
        *noun = endings.into_iter().find_map(singular).unwrap_or_default();
    }
    if let Some(verb) = rest.find(|word| !matches!(word.as_str(), "that" | "already")) {
        match verb.as_str() {
            "are" => *verb = "is".to_owned(),
            "were" => *verb = "was".to_owned(),
            "have" => *verb = "has".to_owned(),
            "differ" | "exist" | "lose" | "move" | "need" | "refuse" | "take" => verb.push('s'),
            _ => {}
        }
    }
    format!("1 {}", words.join(" ").replace(" their ", " its "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_of_a_kind_is_singular() {
        for (many, one) in [
            ("keys", "key"),
            ("entries behind", "entry behind"),
            ("search indexes", "search index"),
            ("keys that differ", "key that differs"),
            ("keys that we do not have", "key that we do not have"),
            ("keys are in databases", "key is in databases"),
            ("hashes lose their fields", "hash loses its fields"),
        ] {
            assert_eq!(counted(1, many), format!("1 {one}"));
            assert_eq!(counted(0, many), format!("0 {many}"));
            assert_eq!(counted(11, many), format!("11 {many}"));
        }
    }
}
