//! Descriptions of faults for traces and reports.

use std::fmt;

use super::{Crash, Fault, Handicap, MembersChange, Target};

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Server(id) => write!(f, "server {id}"),
            Self::Leader => write!(f, "the leader"),
        }
    }
}

impl fmt::Display for Crash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.power { "loses power" } else { "is killed" })?;
        if self.mid_write {
            f.write_str(" in the middle of a write")?;
        }
        if self.corrupts_block {
            f.write_str(", and its disk is corrupted")?;
        }
        if self.engine_lost {
            f.write_str(", and its state is lost")?;
        }
        Ok(())
    }
}

impl fmt::Display for Handicap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::HangingReads => f.write_str("has reads that hang"),
            Self::SlowReads(by) => write!(f, "reads slower by {by} s"),
            Self::SlowApplying(by) => write!(f, "applies slower by {by} s"),
            Self::SmallDisk => f.write_str("has no room for a second state"),
            Self::FullDisk => f.write_str("has a full disk"),
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Crash { target, how, down } => write!(f, "{target} {how}, for {down} s"),
            Self::CrashAll { how, down } => write!(f, "every server {how}, for {down} s"),
            Self::LogCorruption { target, scrubbed_after } => {
                write!(f, "the log of {target} is corrupted, and scanned after {scrubbed_after} s")
            }
            Self::SilentWriteError { target, blocks: None } => {
                write!(f, "the disk of {target} loses a write")
            }
            Self::SilentWriteError { target, blocks: Some(blocks) } => {
                write!(f, "the disk of {target} misplaces a write by {blocks} blocks")
            }
            Self::DiskError { target, operation, short } => {
                let what = if *short { "ends early" } else { "fails" };
                write!(f, "on the disk of {target}, operation {operation} from now {what}")
            }
            Self::SlowDisk { target, by, duration } => {
                write!(f, "the disk of {target} is slower by {by} s, for {duration} s")
            }
            Self::FullDisk { target, duration } => {
                write!(f, "the disk of {target} is nearly full, for {duration} s")
            }
            Self::Handicap { target, handicap, duration } => {
                write!(f, "{target} {handicap}, for {duration} s")
            }
            Self::Partition { links, duration } => {
                f.write_str("these links are cut:")?;
                for (at, (a, b)) in links.iter().enumerate() {
                    write!(f, "{} {a}→{b}", if at == 0 { "" } else { "," })?;
                }
                write!(f, ", for {duration} s")
            }
            Self::Disconnect { a, b } => write!(f, "the connection between {a} and {b} breaks"),
            Self::Pause { target, duration } => write!(f, "{target} is paused, for {duration} s"),
            Self::ClockJump { target: Some(target), by_ms } => {
                write!(f, "the clock of {target} jumps by {by_ms} ms")
            }
            Self::ClockJump { target: None, by_ms } => write!(f, "all clocks jump by {by_ms} ms"),
            Self::TransferLeadership { target, to: Some(to) } => {
                write!(f, "{target} transfers leadership to server {to}")
            }
            Self::TransferLeadership { target, to: None } => write!(f, "{target} transfers leadership"),
            Self::Misapply { target } => write!(f, "{target} applies a put incorrectly"),
            Self::Upgrade { server } => {
                write!(f, "server {server} is upgraded")
            }
            Self::Members(MembersChange::Add { replaces: None }) => f.write_str("a server is added"),
            Self::Members(MembersChange::Add { replaces: Some(_) }) => {
                f.write_str("a server replaces a voter")
            }
            Self::Members(MembersChange::Remove(_)) => f.write_str("a voter is removed"),
            Self::Wipe { target, down } => write!(f, "{target} gets a new disk, after {down} s"),
            Self::Twins { target: Some(target), age, start } => {
                write!(f, "a copy of {target} starts after {age} s ({start:?})")
            }
            Self::Twins { target: None, age, start } => {
                write!(f, "copies of all servers start after {age} s ({start:?})")
            }
            Self::CopyAll { down } => write!(f, "all servers move to copies, within {down} s"),
            Self::ClientsCut { target, duration } => {
                write!(f, "clients and {target} are disconnected, for {duration} s")
            }
        }
    }
}
