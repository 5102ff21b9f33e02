//! The protocol's safeguards. The simulation removes each of them (cargo feature `disable-guards`) and shows that
//! something then goes wrong.

use strum::VariantArray;

#[derive(Clone, Copy, Debug, PartialEq, Eq, VariantArray)]
pub enum Guard {
    /// Prevents a recorded datagram of the present sessions from being accepted again. In `channel.rs`.
    ReplayWindow,
    /// Prevents a datagram from before a restart of its sender or its receiver from being accepted. In `channel.rs`.
    SessionToken,
    /// Prevents an out-of-order heartbeat from overwriting the state from a newer heartbeat. In `core/membership.rs`.
    Order,
    /// Prevents a slow acknowledgement from extending the holder's lease beyond the grantor's. In `core.rs`.
    SendTime,
    /// Prevents a holder with a slow clock from using its lease for longer than the grantor keeps it. In `core/lease.rs`.
    ClockRate,
    /// Prevents a holder from keeping a VIP after its lease ended. In `core/lease.rs`.
    Expiry,
    /// Prevents a grantor from granting a VIP to two nodes at the same time. In `core/lease.rs`.
    ExclusiveGrant,
    /// Prevents a VIP from being granted to another node while its addresses are still on an interface. In
    /// `core/lease.rs`.
    ReadBack,
    /// Prevents an acknowledgement from before a release from counting for a later lease on the same VIP. In
    /// `core/lease.rs`.
    LeaseEpoch,
    /// Prevents a restarted node from granting a VIP that it granted to another node before. In `core/lease.rs`.
    HoldOff,
    /// Prevents a node whose process hangs or was killed from answering for a VIP that another node owns. The kernel drops
    /// the traffic after the end that [`Core::lease`](crate::core::Core::lease) returned last.
    KernelLease,
    /// Prevents a restarted node from holding a VIP for longer than its previous process could. In `core/lease.rs`.
    ResumedEnd,
    /// Prevents two cluster leaders (DCs) in one term: a node votes once in a term. In `core/election.rs`.
    OneVote,
    /// Prevents a restarted node from voting again in a term: its vote is on disk before it is sent. In
    /// `core/election.rs`.
    DurableVote,
    /// Prevents a node that was isolated from deposing a working cluster leader (DC) with its higher term. In `core/election.rs`.
    PreVote,
    /// Prevents nodes that hear the cluster leader (DC) from electing another DC. In `core/election.rs`.
    LeaderStickiness,
    /// Prevents VIPs from moving when nodes notice the same failure at different times. In `core/reach.rs`.
    Dampening,
    /// Prevents a node that has just lost connectivity from getting a VIP. In `core/reach.rs`.
    LostConnectivity,
    /// Prevents a VIP from leaving a working owner for a node that lacks one of its services. In `core/coordinator.rs`.
    Coverage,
    /// Prevents a node from having a VIP against its monitors until the DC learns their results. In `core/monitors.rs`.
    Monitors,
    /// Prevents a node that hears no majority from taking a VIP from a working owner. In `core/reach.rs`.
    Majority,
    /// Prevents a node that returns from getting a VIP before it has the connections of the owner. In `core/recovery.rs`.
    Recovery,
    /// Prevents a node that lacks the committed CIB document from becoming cluster leader (DC). In `core/election.rs`.
    UpToDate,
    /// Prevents a node from losing an accepted CIB document: the document is written to disk first. In `core/replica.rs`.
    DurableDocument,
    /// Prevents a cluster leader (DC) from committing a CIB document of an earlier term that a later DC can still replace (Raft, section
    /// 5.4.2). In `core/replica.rs`.
    CurrentTerm,
    /// Prevents a proposal from overwriting a change that its author has not seen. In `core/replica.rs`.
    CompareAndSwap,
    /// Prevents two majorities without a common node: the voters change only after the former change is committed in the present term. In
    /// `core/voting.rs`.
    CommittedVoters,
    /// Prevents new voters from granting a VIP on which former voters have granted a lease that has not ended. In `core/voting.rs`.
    FormerLeases,
    /// Prevents a node that has lost its stored state from forming a majority with nodes that have missed a change. In
    /// `core/abstention.rs`.
    Abstention,
    /// Prevents slow disks from beginning one term after another: a node that is writing neither stands nor gives a pre-vote. In
    /// `core/election.rs`.
    QuietWriter,
    /// Prevents each candidacy from timing out before its votes are on disk. In `core/election.rs`.
    LateVote,
    /// Prevents the copies of a vote from resuming the candidacies of a split vote for ever. In `core/election.rs`.
    FirstCopy,
    /// Prevents each round of pre-votes from timing out on slow links. In `core/election.rs`.
    Patience,
    /// Prevents a VIP from staying on a node whose links are too slow for a lease. In `core/view.rs`.
    TimelyGrants,
    /// Prevents a VIP from staying on a node that loses its lease again and again. In `core/expiries.rs`.
    RepeatedExpiry,
    /// Prevents fail counts from leaving a VIP without an owner. In `core.rs`.
    LastCandidate,
    /// Prevents a VIP from going to a director that gets no lease, instead of one that hangs but can add addresses. In
    /// `core/coordinator.rs`.
    HungCandidate,
    /// Prevents a sole voter from keeping a VIP that it cannot serve from the other director. In `placement/scores.rs`.
    SpareDirector,
    /// Prevents a VIP from waiting for the result of an optional monitor that a director's file does not have. In `placement/scores.rs`.
    MissingMonitor,
    /// Prevents an owner without addresses from keeping its VIP. In `core/confirmations.rs`.
    Confirmation,
    /// Prevents a VIP from staying on a failing director after another director was repaired. In `core/confirmations.rs`.
    Turns,
    /// Prevents directors that are all slow from taking a VIP from each other for ever. In `core/confirmations.rs`.
    LongerTurns,
    /// Prevents a slow takeover from getting a new turn whenever its lease expires. In `core/confirmations.rs`.
    InterruptedTurn,
    /// Prevents a director from waiting for a copy from a thread that hangs. In `core/recovery.rs`.
    HungCopy,
    /// Prevents a DC from keeping a VIP from the only director that can serve it, but that the DC does not hear. In `core/resignation.rs`.
    Resignation,
    /// Prevents a DC with an older file from keeping a new VIP without an owner. In `core/resignation.rs`.
    MajorityFile,
    /// Prevents a node with bad links from winning each election, only to be deposed again. In `core/election.rs`.
    UnstableLeader,
    /// Prevents a director of a pair from acquiring a VIP before it has listened for a whole lease. In `core/claims.rs`.
    ClaimWait,
    /// Prevents such a director from acquiring a VIP that its partner has claimed during the wait. In `core/claims.rs`.
    HeardClaim,
    /// Prevents a wait from counting the time in which the director was cut off. In `core/claims.rs`.
    MissedAnswer,
    /// Prevents a wait from counting the time in which the director was frozen. In `core/claims.rs`.
    PausedWait,
    /// Prevents a late or unrelated answer of the gateway from renewing a lease. In `core/claims.rs`.
    SecondAnswer,
    /// Prevents a director that receives no broadcasts from missing all claims. In `core/claims.rs`.
    ClaimCopy,
    /// Prevents a director that decides alone from placing a VIP that its partner holds. In `core/pair.rs`.
    Veto,
    /// Prevents a director that serves no client from keeping a VIP from its partner. In `core/pair.rs`.
    BetterPartner,
    /// Prevents two directors from waiting for each other for ever. In `core/pair.rs`.
    ClaimOrder,
    /// Prevents a director that gets no answers from keeping its partner waiting. In `core/pair.rs`.
    DeafClaim,
    /// Prevents a pair with slow or lossy heartbeats from deposing each DC. In `core/pair.rs`.
    LastingLeader,
    /// Prevents an endless election in such a pair. In `core/pair.rs`.
    BoundedElection,
    /// Prevents a pair from acquiring VIPs again and again by grants that have nearly ended. In `core/pair.rs`.
    LateGrantClaims,
}

impl Guard {
    pub const ALL: [Self; Self::VARIANTS.len()] = *Self::VARIANTS.first_chunk().expect("equal lengths");
}
