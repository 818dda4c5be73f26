------------------------------- MODULE Stamps -------------------------------
(* The stamp rule of engine/transactions/src/guard.rs, for one producer and one partition. The     *)
(* producer's epoch never changes, as in the first version of the protocol, so only stamps tell    *)
(* its transactions apart. Messages are lost, repeated and reordered. A replaced coordinator goes  *)
(* on from the state that it knew.                                                                 *)
EXTENDS Integers, Sequences

CONSTANTS MaxTransactions, MaxCoordinators, MaxLeaders, MaxCalls, MaxBatches, Mutant

VARIABLES
    known,      \* for each coordinator epoch, how many committed records it knows
    log,        \* the partition
    committed,  \* its high-water mark
    leader,     \* its leader epoch
    stamp,      \* the greatest stamp in the leader's memory
    calls,      \* verifications that were begun
    phase,      \* "idle", "waiting" for the last call, or "verified"
    permit,     \* the transaction that the last accepted verification was for
    network

vars == <<known, log, committed, leader, stamp, calls, phase, permit, network>>

\* Record 2t - 1 of the coordinator is Ongoing and record 2t is Prepare, of transaction t. Nobody waits
\* for Complete, so it counts as committed with the next Ongoing.
IsOngoing(offset) == offset % 2 = 1
TransactionAt(offset) == (offset + 1) \div 2
Stamp(epoch, offset) == epoch * 100 + offset
Newest == Len(known)
IsOpen == log # <<>> /\ log[Len(log)].kind = "data"
IsStale(message) ==
    \/ Stamp(message.epoch, message.offset) < stamp
    \/ Mutant # "floor" /\ \E i \in DOMAIN log : log[i].epoch > message.epoch

Init ==
    /\ known = <<1>> /\ log = <<>> /\ committed = 0 /\ leader = 1 /\ stamp = 0
    /\ calls = 0 /\ phase = "idle" /\ permit = 0 /\ network = {}

\* A transaction ends at any time. The next one begins when a marker of this coordinator is committed.
Write ==
    /\ known[Newest] < 2 * MaxTransactions
    /\ \/ IsOngoing(known[Newest])
       \/ \E i \in 1..committed :
             log[i] = [kind |-> "marker", of |-> TransactionAt(known[Newest]), epoch |-> Newest]
    /\ known' = [known EXCEPT ![Newest] = @ + 1]
    /\ UNCHANGED <<log, committed, leader, stamp, calls, phase, permit, network>>

ElectCoordinator ==
    /\ Newest < MaxCoordinators
    /\ known' = Append(known, known[Newest])
    /\ UNCHANGED <<log, committed, leader, stamp, calls, phase, permit, network>>

\* A verification is addressed to its call, and a marker to a leader epoch.
Send(epoch) ==
    /\ IsOngoing(known[epoch]) => phase = "waiting"
    /\ network' = network \cup {[epoch |-> epoch, offset |-> known[epoch],
                                 to |-> IF IsOngoing(known[epoch]) THEN calls ELSE leader]}
    /\ UNCHANGED <<known, log, committed, leader, stamp, calls, phase, permit>>

Call ==
    /\ phase # "verified" /\ ~IsOpen /\ calls < MaxCalls
    /\ calls' = calls + 1 /\ phase' = "waiting"
    /\ UNCHANGED <<known, log, committed, leader, stamp, permit, network>>

Verify(message) ==
    /\ IsOngoing(message.offset) /\ phase = "waiting" /\ message.to = calls
    /\ Mutant = "T11" \/ ~IsStale(message)
    /\ phase' = "verified" /\ permit' = TransactionAt(message.offset)
    /\ stamp' = Stamp(message.epoch, message.offset)
    /\ UNCHANGED <<known, log, committed, leader, calls, network>>

AppendData ==
    /\ phase = "verified" /\ ~IsOpen /\ Len(log) < MaxBatches
    /\ log' = Append(log, [kind |-> "data", of |-> permit, epoch |-> 0])
    /\ UNCHANGED <<known, committed, leader, stamp, calls, phase, permit, network>>

AppendMarker(message) ==
    /\ ~IsOngoing(message.offset) /\ Len(log) < MaxBatches
    /\ Mutant = "T13" \/ message.to = leader
    /\ Mutant = "T12" \/ ~IsStale(message)
    /\ log' = Append(log, [kind |-> "marker", of |-> TransactionAt(message.offset), epoch |-> message.epoch])
    /\ stamp' = Stamp(message.epoch, message.offset)
    /\ phase' = IF phase = "verified" THEN "idle" ELSE phase
    /\ UNCHANGED <<known, committed, leader, calls, permit, network>>

Commit ==
    /\ committed < Len(log) /\ committed' = committed + 1
    /\ UNCHANGED <<known, log, leader, stamp, calls, phase, permit, network>>

\* A stamp is needed only while a call waits or a transaction is verified or open.
Forget ==
    /\ phase = "idle" /\ ~IsOpen /\ stamp' = 0
    /\ UNCHANGED <<known, log, committed, leader, calls, phase, permit, network>>

ElectLeader ==
    /\ leader < MaxLeaders /\ leader' = leader + 1 /\ stamp' = 0 /\ phase' = "idle"
    /\ \E end \in committed..Len(log) : log' = SubSeq(log, 1, end)
    /\ UNCHANGED <<known, committed, calls, permit, network>>

Next ==
    \/ Write \/ ElectCoordinator \/ Call \/ AppendData \/ Commit \/ Forget \/ ElectLeader
    \/ \E epoch \in 1..Newest : Send(epoch)
    \/ \E message \in network : Verify(message) \/ AppendMarker(message)

Spec == Init /\ [][Next]_vars

OwnMarkerEnds == \A i \in 1..Len(log) - 1 : log[i].kind = "data" => log[i + 1].of = log[i].of
NothingHangs == \A i, j \in DOMAIN log : i < j /\ log[j].kind = "data" => log[i].of < log[j].of

\* Violated on purpose, to show that the second transaction is reached.
NothingHappens == \A i \in DOMAIN log : log[i].kind = "data" => log[i].of = 1
=============================================================================
