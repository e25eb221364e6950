//! The value of `notify-keyspace-events`.

use std::fmt::{self, Write};

use crate::collection::Kind;

/// A class of events, which one letter selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    Generic,
    String,
    List,
    Set,
    Hash,
    SortedSet,
    Expired,
    /// Never occurs, as in a Redis without eviction.
    Evicted,
    Stream,
    /// Never occurs, as in a Redis without modules.
    Module,
    New,
}

/// The letter of each bit, in the order in which Redis prints them: the classes, then the two kinds of channels.
const LETTERS: &[u8] = b"g$lshzxetdnKE";
/// What `A` stands for: all classes before `n`.
const ALL: u16 = Class::New.bit() - 1;
const KEYSPACE: u16 = Class::New.bit() << 1;
const KEYEVENT: u16 = KEYSPACE << 1;

impl Class {
    pub(crate) fn of(kind: Kind) -> Self {
        match kind {
            Kind::Hash => Self::Hash,
            Kind::Set => Self::Set,
            Kind::SortedSet => Self::SortedSet,
        }
    }

    const fn bit(self) -> u16 {
        1 << self as u16
    }
}

/// Why a text is no value of the setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvalidFlag {
    Unknown,
    /// Events are part of a write, and a read that misses its key writes nothing.
    KeyMiss,
}

/// Selected classes, and the kinds of channels that get their events. The bits are stored, and sent between servers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flags(pub u16);

impl Flags {
    pub fn parse(text: &[u8]) -> Result<Self, InvalidFlag> {
        let bits_of = |letter: &u8| match letter {
            b'A' => Ok(ALL),
            b'm' => Err(InvalidFlag::KeyMiss),
            _ => LETTERS.iter().position(|it| it == letter).map(|nth| 1 << nth).ok_or(InvalidFlag::Unknown),
        };
        text.iter().try_fold(0, |bits, letter| Ok(bits | bits_of(letter)?)).map(Self)
    }

    /// Whether any channel gets the events of a class.
    pub fn has(self, class: Class) -> bool {
        self.0 & class.bit() != 0 && self.0 & (KEYSPACE | KEYEVENT) != 0
    }

    /// Whether any event that commands cause is selected.
    pub fn has_commands(self) -> bool {
        use Class::{Generic, Hash, List, New, Set, SortedSet, Stream, String};
        [Generic, String, List, Set, Hash, SortedSet, Stream, New].into_iter().any(|class| self.has(class))
    }

    /// `K`.
    pub fn has_keyspace_channels(self) -> bool {
        self.0 & KEYSPACE != 0
    }

    /// `E`.
    pub fn has_keyevent_channels(self) -> bool {
        self.0 & KEYEVENT != 0
    }
}

/// As Redis prints it. That leaves out `n` beside `A`.
impl fmt::Display for Flags {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut bits = self.0;
        if bits & ALL == ALL {
            out.write_char('A')?;
            bits &= KEYSPACE | KEYEVENT;
        }
        let mut selected = LETTERS.iter().enumerate().filter(|(nth, _)| bits & (1 << nth) != 0);
        selected.try_for_each(|(_, letter)| out.write_char(char::from(*letter)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_are_printed_as_by_redis_and_have_stable_bits() {
        let printed = |text: &str| Flags::parse(text.as_bytes()).map(|flags| flags.to_string());
        for (given, expected) in [
            ("", ""),
            ("Egxhl", "glhxE"),
            ("KEAn", "AKE"),
            ("nKE$", "$nKE"),
            ("dtexzhsl$g", "A"),
            ("xx", "x"),
        ] {
            assert_eq!(printed(given).as_deref(), Ok(expected));
        }
        assert_eq!([printed("Ek"), printed("Em")], [Err(InvalidFlag::Unknown), Err(InvalidFlag::KeyMiss)]);
        assert_eq!(Flags::parse(b"g$xKE"), Ok(Flags(0x1843)));
    }
}
