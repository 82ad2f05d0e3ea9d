//! Java's classes of characters, written for the crate `regex`. In Java, `\w` and its kin have only ASCII.

use super::parser::Flags;

/// The characters from `first` to `last`, for use inside brackets.
pub fn range(first: char, last: char, flags: Flags) -> String {
    let plain = |first: u32, last: u32| format!(r"\x{{{first:x}}}-\x{{{last:x}}}");
    let (first, last) = (u32::from(first), u32::from(last));
    let mut class = plain(first, last);
    if flags.ignores_case {
        for (a, z) in [('a', 'z'), ('A', 'Z')] {
            let (from, to) = (first.max(a.into()), last.min(z.into()));
            if from <= to {
                class += &plain(from ^ 0x20, to ^ 0x20);
            }
        }
    }
    class
}

/// `\d`, `\W` and so on.
pub fn of_letter(letter: char, flags: Flags) -> Option<String> {
    let inside = match (letter.to_ascii_lowercase(), flags.has_unicode_classes) {
        ('d', false) => "0-9",
        ('d', true) => r"\d",
        ('s', false) => "[:space:]",
        ('s', true) => r"\s",
        ('w', false) => "[:word:]",
        ('w', true) => r"\w",
        ('h', _) => r" \t\xa0\x{1680}\x{180e}\x{2000}-\x{200a}\x{202f}\x{205f}\x{3000}",
        ('v', _) => r"\n-\r\x85\x{2028}\x{2029}",
        _ => return None,
    };
    Some(bracketed(inside, letter.is_ascii_uppercase()))
}

/// Each class of POSIX, and what it is with the flag `U`.
const POSIX: &[(&str, &str)] = &[
    ("ASCII", "[:ascii:]"),
    ("Alnum", r"\p{Alphabetic}\d"),
    ("Alpha", r"\p{Alphabetic}"),
    ("Blank", r"\p{Zs}\t"),
    ("Cntrl", r"\p{Cc}"),
    ("Digit", r"\d"),
    ("Graph", r"[^\s\p{Cc}\p{Cn}]"),
    ("Lower", r"\p{Lowercase}"),
    ("Print", r"\p{Zs}[^\s\p{Cc}\p{Cn}]"),
    ("Punct", r"\p{P}"),
    ("Space", r"\s"),
    ("Upper", r"\p{Uppercase}"),
    ("XDigit", r"\d\p{Hex_Digit}"),
];

/// `\p{name}`, or `\P{name}` if it is negated. The crate `regex` refuses the names that it does not know.
pub fn of_name(name: &str, is_negated: bool, flags: Flags) -> String {
    let bare = name.strip_prefix("Is");
    let posix = POSIX.iter().find(|(own, _)| *own == bare.unwrap_or(name));
    let inside = match (posix, bare.unwrap_or(name)) {
        (Some(_), "Lower" | "Upper") if flags.ignores_case && bare.is_none() && !flags.has_unicode_classes => {
            "[:alpha:]".to_owned()
        }
        (_, "Lower" | "Upper" | "Ll" | "Lu" | "Lt" | "Lowercase" | "Uppercase" | "javaLowerCase" | "javaUpperCase")
            if flags.ignores_case =>
        {
            r"\p{Cased}".to_owned()
        }
        (Some((_, unicode)), _) if flags.has_unicode_classes || bare.is_some() => (*unicode).to_owned(),
        (Some((own, _)), _) => format!("[:{}:]", own.to_lowercase()),
        (None, "javaLowerCase") => r"\p{Lowercase}".to_owned(),
        (None, "javaUpperCase") => r"\p{Uppercase}".to_owned(),
        (None, "javaLetter") => r"\p{L}".to_owned(),
        (None, "javaDigit") => r"\d".to_owned(),
        (None, "javaLetterOrDigit" | "LD") => r"\p{L}\d".to_owned(),
        (None, "javaAlphabetic") => r"\p{Alphabetic}".to_owned(),
        (None, name) => format!(r"\p{{{name}}}"),
    };
    bracketed(&inside, is_negated)
}

pub fn bracketed(inside: &str, is_negated: bool) -> String {
    format!("[{}{inside}]", if is_negated { "^" } else { "" })
}
