//! The scenarios of consensus. Each starts where its subject begins, so that its limits are spent on that subject.

use super::scenario::Event::{Campaign, Change, Heartbeat, LoseDisk, LoseEntriesAfter, Propose};
use super::scenario::Goal::*;
use super::scenario::Limit::*;
use super::scenario::Setup::{Ask, CopyDisks, Elect, Run};
use super::scenario::{LIMITS, Scenario, Setup};

const ALL: &[u64] = &[1, 2, 3, 4, 5];

/// Server 1 leads term 1, and all have committed its first entry.
const LED: Setup = Run(1, Campaign, ALL);

/// With one of these, the leader repairs a new server. With the second, it learns of that.
const BEAT: Setup = Run(1, Heartbeat, ALL);

const THREE: Scenario = Scenario {
    name: "",
    servers: 3,
    founders: 3,
    setup: &[LED],
    limits: [0; LIMITS],
    changes: &[],
    slow_disks: &[],
    lose_entries: &[],
    lose_disks: &[],
    sends_single_entries: false,
    goals: &[],
};

const FOUR: Scenario = Scenario { servers: 4, founders: 4, ..THREE };

/// The first of its changes must add server 4 as a learner.
const THREE_AND_A_LEARNER: Scenario =
    Scenario { servers: 4, setup: &[LED, Run(1, Change(0), ALL), BEAT, BEAT], ..THREE };

pub(crate) fn short() -> Vec<Scenario> {
    [elections_and_commits(), damage(), membership()].concat()
}

fn elections_and_commits() -> Vec<Scenario> {
    vec![
        Scenario { name: "votes", setup: &[], slow_disks: &[2], goals: &[Election, Commit], ..THREE }
            .with(&[(Elections, 2), (Restarts, 1)]),
        Scenario { name: "commits", slow_disks: &[1, 2], goals: &[Election, Commit, Truncation], ..THREE }
            .with(&[(Elections, 1), (Proposals, 1), (Restarts, 1)]),
        // Figure 8 of the Raft paper: servers 1 and 3 each have an entry that no other server has.
        Scenario {
            name: "earlier-terms",
            setup: &[LED, Run(1, Propose, &[]), Elect(3, &[1, 2])],
            sends_single_entries: true,
            goals: &[Election, Commit, Truncation],
            ..THREE
        }
        .with(&[(Elections, 1), (Heartbeats, 1), (Delays, 1)]),
        Scenario { name: "reads", goals: &[Election, LeaderRead, FollowerRead], ..THREE }.with(&[
            (Elections, 1),
            (Proposals, 1),
            (Reads, 1),
            (Delays, 1),
        ]),
    ]
}

fn damage() -> Vec<Scenario> {
    vec![
        Scenario { name: "lost-entries", lose_entries: &[1, 2], goals: &[Repair, VoteAfterRepair], ..THREE }
            .with(&[(Elections, 1), (Heartbeats, 1), (Proposals, 1), (Damages, 1)]),
        Scenario { name: "lost-disk", lose_disks: &[1, 2], goals: &[Repair, VoteAfterRepair], ..THREE }
            .with(&[(Elections, 1), (Heartbeats, 1), (Damages, 1), (Delays, 1)]),
        Scenario {
            name: "four-voters",
            lose_entries: &[2],
            lose_disks: &[2],
            goals: &[Repair, Election],
            ..FOUR
        }
        .with(&[(Elections, 1), (Heartbeats, 1), (Damages, 1)]),
        // Server 2 has lost an entry that only server 1 has, too.
        Scenario {
            name: "crash-in-repair",
            setup: &[LED, Run(1, Propose, &[2]), Run(2, LoseEntriesAfter(1), &[])],
            slow_disks: &[2],
            goals: &[Repair],
            ..THREE
        }
        .with(&[(Heartbeats, 3), (Restarts, 1)]),
        // Server 1 has replaced two entries of its term, which damage can bring back.
        Scenario {
            name: "lost-truncation",
            setup: &[LED, Run(1, Propose, &[]), Run(1, Propose, &[]), Run(2, Campaign, ALL)],
            lose_entries: &[1],
            goals: &[Repair, Truncation],
            ..THREE
        }
        .with(&[(Elections, 1), (Heartbeats, 2), (Damages, 1)]),
        // The leader has committed the repair entry without server 2, but has not named it yet.
        Scenario {
            name: "second-damage",
            setup: &[LED, Run(2, LoseEntriesAfter(0), &[]), Run(1, Heartbeat, &[2]), Run(1, Heartbeat, &[3])],
            lose_entries: &[2],
            goals: &[Repair],
            ..THREE
        }
        .with(&[(Heartbeats, 2), (Proposals, 1), (Damages, 1), (Delays, 1), (Repeats, 1)]),
        // Server 1 has not heard that server 2 has elected server 3, and server 2 has forgotten it.
        Scenario {
            name: "forgotten-vote",
            setup: &[LED, CopyDisks, Run(3, Campaign, &[2]), Run(2, LoseDisk, &[])],
            goals: &[Truncation],
            ..THREE
        }
        .with(&[(Heartbeats, 2), (Proposals, 1), (Reads, 1)]),
        // Server 2 has forgotten its vote for the learner, whose request to server 3 is still on its way.
        Scenario {
            name: "open-election",
            setup: &[
                LED,
                Run(1, Change(0), ALL),
                BEAT,
                BEAT,
                CopyDisks,
                Ask(4, 2, 3),
                Run(2, LoseDisk, &[]),
                Run(1, Heartbeat, &[2]),
            ],
            changes: &[(&[1, 2, 3], &[4])],
            goals: &[Repair, Election],
            ..THREE_AND_A_LEARNER
        }
        .with(&[(Heartbeats, 1), (Proposals, 1)]),
        // The same among five voters, after servers 3 and 4 have confirmed the leader.
        Scenario {
            name: "open-election-five",
            servers: 5,
            founders: 5,
            setup: &[
                LED,
                CopyDisks,
                Ask(5, 2, 4),
                Run(2, LoseDisk, &[]),
                Run(1, Heartbeat, &[2]),
                Run(1, Heartbeat, &[3, 4]),
            ],
            goals: &[Repair],
            ..THREE
        }
        .with(&[(Heartbeats, 1), (Proposals, 1)]),
    ]
}

fn membership() -> Vec<Scenario> {
    vec![
        Scenario {
            name: "grow",
            founders: 1,
            setup: &[],
            changes: &[(&[1], &[2]), (&[1, 2], &[]), (&[2], &[])],
            slow_disks: &[1],
            goals: &[Repair, FinishedChange],
            ..THREE
        }
        .with(&[(Elections, 2), (Heartbeats, 1), (Changes, 2), (Restarts, 1)]),
        Scenario {
            name: "shrink",
            changes: &[(&[1, 2], &[3]), (&[1], &[]), (&[1], &[2]), (&[2], &[])],
            goals: &[FinishedChange, JointElection, Truncation],
            ..THREE
        }
        .with(&[(Elections, 1), (Heartbeats, 1), (Changes, 2)]),
        // Only server 1 has its change, and server 2 leads the next term.
        Scenario {
            name: "rival-changes",
            setup: &[LED, Run(1, Change(0), &[]), Elect(2, &[3])],
            changes: &[(&[1], &[]), (&[2, 3], &[]), (&[2], &[])],
            goals: &[FinishedChange, JointElection, Truncation],
            ..THREE
        }
        .with(&[(Elections, 1), (Heartbeats, 1), (Changes, 1)]),
        Scenario {
            name: "shrink-damaged",
            changes: &[(&[1, 2], &[]), (&[1], &[2])],
            lose_entries: &[2],
            lose_disks: &[2],
            goals: &[FinishedChange, Repair, JointRepair, JointElection],
            ..THREE
        }
        .with(&[(Elections, 1), (Heartbeats, 1), (Changes, 1), (Damages, 1)]),
        Scenario {
            name: "replace",
            changes: &[(&[1, 2, 3], &[4]), (&[1, 2, 4], &[]), (&[1, 4], &[]), (&[4], &[])],
            goals: &[FinishedChange, JointElection],
            ..THREE_AND_A_LEARNER
        }
        .with(&[(Elections, 1), (Changes, 1)]),
        Scenario {
            name: "replace-damaged",
            changes: &[(&[1, 2, 3], &[4]), (&[1, 3, 4], &[])],
            lose_disks: &[2, 4],
            goals: &[FinishedChange, JointRepair],
            ..THREE_AND_A_LEARNER
        }
        .with(&[(Heartbeats, 1), (Changes, 1), (Damages, 1)]),
    ]
}

pub(crate) fn long() -> Vec<Scenario> {
    let wider = |short_name, name, limits: &[_]| {
        let scenario = short().into_iter().find(|it| it.name == short_name).expect("the scenario exists");
        Scenario { name, ..scenario }.with(limits)
    };
    vec![
        wider("votes", "votes-late", &[(Delays, 1), (Repeats, 1)]),
        wider("commits", "commits-late", &[(Heartbeats, 1), (Delays, 1)]),
        wider("earlier-terms", "earlier-terms-twice", &[(Elections, 2)]),
        wider("reads", "reads-twice", &[(Reads, 2)]),
        wider("lost-entries", "lost-entries-late", &[(Delays, 1)]),
        wider("lost-entries", "lost-entries-read", &[(Reads, 1)]),
        wider("lost-disk", "lost-disk-twice", &[(Heartbeats, 2), (Damages, 2)]),
        wider("lost-disk", "lost-disk-elections", &[(Elections, 2), (Delays, 0)]),
        wider("four-voters", "four-voters-late", &[(Delays, 1)]),
        wider("crash-in-repair", "crash-in-repair-late", &[(Delays, 1)]),
        wider("grow", "grow-late", &[(Heartbeats, 3), (Changes, 3), (Delays, 1)]),
        wider("rival-changes", "rival-changes-twice", &[(Elections, 2)]),
        wider("shrink-damaged", "shrink-damaged-late", &[(Delays, 1)]),
        wider("shrink-damaged", "shrink-damaged-read", &[(Reads, 1)]),
        wider("replace", "replace-late", &[(Delays, 1)]),
        Scenario {
            goals: &[FinishedChange, JointElection, Repair],
            ..wider("replace-damaged", "replace-damaged-election", &[(Elections, 1), (Heartbeats, 0)])
        },
    ]
}
