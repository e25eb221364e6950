//! The names of value files.

use std::fmt;

/// The name of a value file. Numbers are written with 16 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Name {
    /// `FIRST`: all records from this address on, without gaps.
    Plain { first: u64 },
    /// `FIRST-END-GENERATION`: the records between these addresses that were in use when the cleaner wrote the file.
    /// It replaces all files of lower generations that it overlaps.
    Packed { first: u64, end: u64, generation: u64 },
    /// `new`: a packed file that is not finished.
    Unfinished,
}

const UNFINISHED: &str = "new";

impl Name {
    /// `None`: no value file has this name.
    pub fn parse(text: &str) -> Option<Self> {
        let numbers: Option<Vec<u64>> =
            text.split('-').map(|part| u64::from_str_radix(part, 16).ok()).collect();
        let name = match numbers.as_deref() {
            Some(&[first]) => Self::Plain { first },
            Some(&[first, end, generation]) if first < end => Self::Packed { first, end, generation },
            _ => Self::Unfinished,
        };
        (name.to_string() == text).then_some(name)
    }

    /// Plain files have generation 0.
    pub fn generation(self) -> u64 {
        match self {
            Self::Packed { generation, .. } => generation,
            Self::Plain { .. } | Self::Unfinished => 0,
        }
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Plain { first } => write!(f, "{first:016x}"),
            Self::Packed { first, end, generation } => write!(f, "{first:016x}-{end:016x}-{generation:016x}"),
            Self::Unfinished => f.write_str(UNFINISHED),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_names_of_value_files_are_recognized() {
        for name in
            [Name::Plain { first: 26 }, Name::Packed { first: 0, end: 9, generation: 3 }, Name::Unfinished]
        {
            assert_eq!(Name::parse(&name.to_string()), Some(name));
        }
        for other in ["1a", "000000000000001A", "000000000000001a.bak", "lost+found", ""] {
            assert_eq!(Name::parse(other), None, "{other}");
        }
    }
}
