------------------------------------------ MODULE Partition ------------------------------------------
(* How the replicas of one partition come to the same log, how one of them comes to lead, and how others
   come to vote. See docs/internals/replication.md; each action says which rule it stands
   for. Run by scripts/model.

   What is modelled: the log of each replica, in memory and on its disk, with the table of its epochs;
   acknowledgements and commits; fences, elections and registrations; processes that end at any moment and
   lose what is not durable, as a loss of power does; disks that lose what was durable, noticed or
   not; changes of the voters; replicas that leave, which costs them their log, and come back.

   What is simpler than in the product:
   * A record is a batch, and a process starts again in the step in which the former one ends.
   * A follower reads its leader's log, where the product sends it. A message that arrives late does what
     it would have done in time, because whoever takes it has promised nothing later: it is as if its leader
     had stopped later. An acknowledgement counts at once; a leader that hears it later commits no more.
     It goes on to count while that leader leads, whatever the follower has promised since.
   * The metadata log takes one record after the other. A replica learns at any later time, or never, that
     it was elected. Replicas are fenced at any time and by any number of coordinators: neither clocks nor
     leases matter here.
   * A replica leaves and comes back with one record, and learns of it at any later time, or never.

   What is not modelled: the election of the metadata log's own leader (Metadata.tla), retention, an
   election that stops waiting for absent voters, and whether things go on in the end (rules 7 and 8). *)
EXTENDS Integers, Sequences, FiniteSets, TLC

CONSTANTS
    Replicas,
    Voters, CommitSize, \* so many replicas vote at first, and so many disks of these have what is committed
    MaxEpoch, MaxRecords, MaxRestarts, MaxLosses, MaxChanges, MaxLeaves,
    SilentLoss,         \* a loss looks like a torn write, so every restart leaves a tail in doubt
    Mutant              \* the rule that is taken out, as tests/source/mutants.tsv numbers it, or a word

VARIABLES
    \* The log of each replica, and what of it is on the disk.
    log,                \* its records: the epoch of each, and a value that no other has
    begins,             \* where each epoch begins in it, or None
    durable,            \* so many of its records are on the disk
    held,               \* the last epoch whose beginning is on the disk
    vouches,            \* whether the disk has all that was ever acknowledged
    doubt,              \* whether its tail is in doubt
    since,              \* the version in which its replica last came back, as far as that one knows
    \* The process of each replica.
    role,               \* "rests", "leads" or "follows", in the epoch that it has promised
    promised,           \* it follows no earlier epoch
    leading,            \* what a leader knows, see Leading
    leader_end,         \* of a follower that does not vouch: where its leader's log ended when they met
    \* The metadata log, and what is on its way to a coordinator.
    registration,       \* the last registration of each replica
    elected,            \* who leads in each epoch, or Nobody
    versions,           \* of each: the quorum, who left and came back, and the epoch in which that was
    fenced,             \* answers of replicas that were fenced
    proposals,          \* quorums that were proposed
    \* What only the invariants and bounds need.
    committed, appended, restarts, losses

ofLog == <<log, begins, durable, held, vouches, doubt, since>>
ofProcess == <<role, promised, leading, leader_end>>
ofVoters == <<versions, proposals>>
ofMetadata == <<registration, elected, fenced, ofVoters>>
counters == <<appended, restarts, losses>>
vars == <<ofLog, ofProcess, ofMetadata, committed, counters>>

Epochs == 1..MaxEpoch
None == -1
Nobody == [replica |-> "nobody", registration |-> 0, since |-> 0]
NoQuorum == [voters |-> {}, size |-> 0]
\* A leader knows up to where each disk has its log, or None; the metadata up to a version; and the quorum
\* that it has proposed since, or NoQuorum.
Leading(acked, version, proposed) == [acked |-> acked, version |-> version, proposed |-> proposed]
NotLeading == Leading([r \in {} |-> None], 0, NoQuorum)
Max(S) == CHOOSE x \in S : \A y \in S : x >= y
Min(x, y) == IF x < y THEN x ELSE y
Without(rule) == Mutant = rule

\* Any majority, or more, of any voters may be what commits.
Quorums == {q \in [voters : SUBSET Replicas, size : 1..Cardinality(Replicas)] :
    q.size <= Cardinality(q.voters) /\ 2 * q.size > Cardinality(q.voters)}
\* Any group of this size has a member in common with any group that commits.
ElectionSize(quorum) == Cardinality(quorum.voters) - quorum.size + 1
Version == Len(versions)
Quorum == versions[Version].quorum

\* The version in which a replica last came back, by what was known in `version`.
CameBack(r, version) == Max({0} \cup {v \in 1..version : r \in versions[v].left})
\* It has left, and does not know it yet. When it does, its log is gone.
HasLeft(r) == since[r] < CameBack(r, Version)

Incarnation(r) == [replica |-> r, registration |-> registration[r], since |-> since[r]]
Leads(r, epoch) == role[r] = "leads" /\ promised[r] = epoch
LastElected == CHOOSE e \in Epochs : elected[e] # Nobody /\ \A f \in e + 1..MaxEpoch : elected[f] = Nobody
LastEpoch(table) == CHOOSE e \in 0..MaxEpoch :
    (e = 0 \/ table[e] # None) /\ \A f \in e + 1..MaxEpoch : table[f] = None
Position(table, end) == [epoch |-> LastEpoch(table), end |-> end]
IsFarther(a, b) == a.epoch > b.epoch \/ (a.epoch = b.epoch /\ a.end > b.end)

\* A new partition: any voter leads the first epoch, without an election.
Init ==
    /\ log = [r \in Replicas |-> << >>]
    /\ begins = [r \in Replicas |-> [e \in Epochs |-> None]]
    /\ durable = [r \in Replicas |-> 0]
    /\ held = [r \in Replicas |-> 0]
    /\ vouches = [r \in Replicas |-> TRUE]
    /\ doubt = [r \in Replicas |-> FALSE]
    /\ since = [r \in Replicas |-> 0]
    /\ role = [r \in Replicas |-> "rests"]
    /\ promised = [r \in Replicas |-> 0]
    /\ leading = [r \in Replicas |-> NotLeading]
    /\ leader_end = [r \in Replicas |-> 0]
    /\ registration = [r \in Replicas |-> 0]
    /\ \E quorum \in {q \in Quorums : Cardinality(q.voters) = Voters /\ q.size = CommitSize} :
        /\ versions = << [quorum |-> quorum, left |-> {}, epoch |-> 0] >>
        /\ \E r \in quorum.voters :
            elected = [e \in Epochs |-> IF e = 1 THEN Incarnation(r) ELSE Nobody]
    /\ fenced = {} /\ proposals = {}
    /\ committed = {}
    /\ appended = 0 /\ restarts = 0 /\ losses = 0

\* A replica gives up what it was, and is something else in an epoch. A leader knows the metadata up to its
\* election.
Become(r, what, epoch) ==
    /\ role' = [role EXCEPT ![r] = what]
    /\ promised' = [promised EXCEPT ![r] = epoch]
    /\ leading' = [leading EXCEPT ![r] = IF what # "leads" THEN NotLeading ELSE
        Leading([s \in Replicas |-> None], Max({v \in 1..Version : versions[v].epoch < epoch}), NoQuorum)]

-------------------------------------------------------------------------------------------------------
\* Leading and following.

\* Rule 1: the incarnation that was elected begins the epoch where its log ends, and leads.
BeginEpoch(r, e) ==
    /\ elected[e].replica = r /\ promised[r] <= e /\ ~Leads(r, e)
    /\ (elected[e] = Incarnation(r) /\ begins[r][e] = None) \/ Without("P05")
    /\ Become(r, "leads", e)
    /\ begins' = [begins EXCEPT ![r][e] = IF @ = None THEN Len(log[r]) ELSE @]
    /\ doubt' = [doubt EXCEPT ![r] = FALSE]
    /\ UNCHANGED <<log, durable, held, vouches, since, leader_end, ofMetadata, committed, counters>>

\* A client produces a record.
AppendRecord(r) ==
    /\ role[r] = "leads" /\ appended < MaxRecords
    /\ appended' = appended + 1
    /\ log' = [log EXCEPT ![r] = Append(@, [epoch |-> promised[r], value |-> appended'])]
    /\ UNCHANGED <<begins, durable, held, vouches, doubt, since, ofProcess, ofMetadata>>
    /\ UNCHANGED <<committed, restarts, losses>>

\* The table of a log that ends at `end` and follows that of leader `l`: later epochs begin there, too.
WithEpochsOf(l, table, end) == LET last == LastEpoch(table) IN [e \in Epochs |->
    IF e > last /\ begins[l][e] <= end THEN begins[l][e] ELSE table[e]]

\* Where epoch `e` ends in a log.
EndOf(e, table, end) ==
    LET later == {f \in e + 1..MaxEpoch : table[f] # None}
    IN IF later = {} THEN end ELSE table[CHOOSE f \in later : \A g \in later : f <= g]

\* Rule 4: a follower finds by the epochs up to where both logs are the same, and gives up the rest.
\* Rule 13: not while its leader knows that it has left, and it does not know it itself.
Follow(r, l) ==
    LET shared == Max({0} \cup {e \in Epochs : begins[r][e] # None /\ begins[l][e] # None})
        end == IF shared = 0 THEN 0
               ELSE Min(EndOf(shared, begins[r], Len(log[r])), EndOf(shared, begins[l], Len(log[l])))
        kept == [e \in Epochs |-> IF e <= shared THEN begins[r][e] ELSE None]
    IN
    /\ role[l] = "leads" /\ r # l /\ promised[r] <= promised[l]
    /\ ~(role[r] = "follows" /\ promised[r] = promised[l])
    /\ since[r] >= CameBack(r, leading[l].version)
    /\ Become(r, "follows", promised[l])
    /\ log' = [log EXCEPT ![r] = SubSeq(@, 1, end)]
    /\ begins' = [begins EXCEPT ![r] = WithEpochsOf(l, kept, end)]
    /\ durable' = [durable EXCEPT ![r] = Min(@, end)]
    /\ held' = [held EXCEPT ![r] = Min(@, LastEpoch(kept))]
    /\ leader_end' = [leader_end EXCEPT ![r] = IF vouches[r] /\ ~doubt[r] THEN 0 ELSE Len(log[l])]
    /\ UNCHANGED <<vouches, doubt, since, ofMetadata, committed, counters>>

\* Rule 4: it takes the next record, and begins the epochs that its leader's log has there.
Fetch(r) == \E l \in Replicas :
    /\ role[r] = "follows" /\ Leads(l, promised[r]) /\ Len(log[r]) < Len(log[l])
    /\ log' = [log EXCEPT ![r] = Append(@, log[l][Len(@) + 1])]
    /\ begins' = [begins EXCEPT ![r] = WithEpochsOf(l, @, Len(log'[r]))]
    /\ UNCHANGED <<durable, held, vouches, doubt, since, ofProcess, ofMetadata, committed, counters>>

\* Whether enough disks have a log up to `end`.
Has(quorum, acked, end) == Cardinality({r \in quorum.voters : acked[r] >= end}) >= quorum.size

\* Rules 5 and 11: what a leader commits with what it knows.
Commits(l, knows) ==
    LET enough == {n \in 1..Len(log[l]) :
            /\ Has(versions[knows.version].quorum, knows.acked, n)
            /\ Has(knows.proposed, knows.acked, n) \/ Without("joint")}
        reached == Max({0} \cup enough)
    IN IF reached < begins[l][promised[l]] /\ ~Without("P01") THEN {}
       ELSE {[at |-> n, record |-> log[l][n]] : n \in 1..reached}

\* Rules 5 and 6: more of a log is durable, and its leader hears of it. A disk counts when it has the
\* beginning of the epoch, and vouches again when it has all that the leader's log had when they met.
\* Rule 13: it does not count when its leader knows that it has left since.
Acknowledge(r) ==
    LET e == promised[r]
        leaders == {l \in Replicas : /\ Leads(l, e)
                                     /\ held'[r] = e \/ Without("P02")
                                     /\ since[r] >= CameBack(r, leading[l].version)}
        is_whole == role[r] = "follows" /\ held'[r] = e /\ durable'[r] >= leader_end[r]
        knows(l) == [leading[l] EXCEPT !.acked[r] = durable'[r]]
    IN
    /\ vouches' = [vouches EXCEPT ![r] = @ \/ is_whole]
    /\ doubt' = [doubt EXCEPT ![r] = @ /\ ~is_whole /\ ~Without("P47")]
    /\ IF leaders = {} THEN UNCHANGED <<leading, committed>> ELSE \E l \in leaders :
        /\ leading' = [leading EXCEPT ![l] = knows(l)]
        /\ committed' = committed \cup Commits(l, knows(l))
    /\ UNCHANGED <<log, begins, since, role, promised, leader_end, ofMetadata, counters>>

\* The next record is on the disk. What is written while a replica rests might have been written before.
WriteRecord(r) ==
    /\ role[r] # "rests" /\ durable[r] < Len(log[r])
    /\ durable' = [durable EXCEPT ![r] = @ + 1] /\ UNCHANGED held
    /\ Acknowledge(r)

\* The beginnings of epochs are on the disk, before or after the records around them.
WriteEpochs(r) ==
    /\ role[r] # "rests" /\ held[r] < LastEpoch(begins[r])
    /\ held' = [held EXCEPT ![r] = LastEpoch(begins[r])] /\ UNCHANGED durable
    /\ Acknowledge(r)

-------------------------------------------------------------------------------------------------------
\* Elections and registrations.

\* Rules 2 and 3: a replica promises an epoch to a coordinator, and says how far its log reaches. No epoch
\* is left out: which number it has does not matter.
Fence(r, e) ==
    /\ e > promised[r] /\ e > LastElected /\ ~HasLeft(r)
    /\ e <= 1 + Max({LastElected} \cup {promised[s] : s \in Replicas})
    /\ Become(r, "rests", IF Without("P04") THEN promised[r] ELSE e)
    /\ fenced' = fenced \cup {[epoch |-> e, who |-> Incarnation(r), vouches |-> vouches[r],
                               doubt |-> doubt[r], position |-> Position(begins[r], Len(log[r]))]}
    /\ UNCHANGED <<ofLog, leader_end, registration, elected, ofVoters, committed, counters>>

\* What was proposed has no effect any more.
Overtaken == IF Without("check") THEN proposals ELSE {}

\* Rules 3 and 6: whether these responses end an election. Without tails in doubt more than an election
\* quorum would only add states.
AreEnough(counted, quorum) ==
    IF ~SilentLoss THEN Cardinality(counted) = ElectionSize(quorum) ELSE
        \/ Cardinality({a \in counted : ~a.doubt \/ Without("P45")}) >= ElectionSize(quorum)
        \/ {a.who.replica : a \in counted} = quorum.voters

\* Rules 3, 6 and 9: the metadata log takes the record that names a leader. It has no effect when it rests
\* on another version, or when somebody who was fenced for it has registered since, or left.
Elect(e) ==
    /\ e > LastElected
    /\ \E counted \in SUBSET {a \in fenced : a.epoch = e},
          version \in IF Without("version") THEN 1..Version ELSE {Version} :
        /\ \A a \in counted :
            /\ a.who.replica \in versions[version].quorum.voters
            /\ a.vouches \/ Without("P10")
            /\ a.who.registration = registration[a.who.replica] \/ Without("C02")
            /\ a.who.since = CameBack(a.who.replica, Version)
        /\ AreEnough(counted, versions[version].quorum)
        /\ \E winner \in counted :
            /\ (\A a \in counted : ~IsFarther(a.position, winner.position)) \/ Without("P03")
            /\ elected' = [elected EXCEPT ![e] = winner.who]
    /\ fenced' = {a \in fenced : a.epoch > e}
    /\ proposals' = Overtaken
    /\ UNCHANGED <<ofLog, ofProcess, registration, versions, committed, counters>>

\* What a loss of power leaves of the table of epochs. A record on the disk tells its own epoch.
DurableEpochs(r) == [e \in Epochs |->
    IF /\ begins[r][e] <= durable[r]
       /\ e <= held[r] \/ \E n \in 1..durable[r] : log[r][n].epoch = e
    THEN begins[r][e] ELSE None]

\* A replica goes on with a log that ends at `end`, and has no later epoch than `last`.
GoOn(r, end, last) ==
    /\ log' = [log EXCEPT ![r] = SubSeq(@, 1, end)]
    /\ begins' = [begins EXCEPT ![r] = [e \in Epochs |->
        IF e <= last /\ DurableEpochs(r)[e] <= end THEN DurableEpochs(r)[e] ELSE None]]
    /\ durable' = [durable EXCEPT ![r] = end]
    /\ held' = [held EXCEPT ![r] = LastEpoch(begins'[r])]
    /\ leader_end' = [leader_end EXCEPT ![r] = 0]
    /\ UNCHANGED <<elected, fenced, ofVoters, committed, appended>>

\* "Registration": a process ends, and the next one has applied the metadata log up to its registration. Who
\* has left learns of it before that.
Start(r, end, last) ==
    /\ ~HasLeft(r)
    /\ Become(r, "rests", IF Without("barrier") THEN 0 ELSE LastElected)
    /\ registration' = [registration EXCEPT ![r] = @ + 1]
    /\ GoOn(r, end, last)
    /\ doubt' = [doubt EXCEPT ![r] = SilentLoss]
    /\ UNCHANGED since

\* A process ends, with or without its power: nothing that was durable is lost.
Restart(r) ==
    /\ restarts < MaxRestarts /\ restarts' = restarts + 1
    /\ Start(r, durable[r], MaxEpoch)
    /\ UNCHANGED <<vouches, losses>>

\* Rule 6: a disk loses the end of what was durable, and the next process knows it unless the loss is
\* silent. One disk at a time does.
LoseEnd(r) ==
    /\ losses < MaxLosses /\ losses' = losses + 1
    /\ \A s \in Replicas : vouches[s]
    /\ vouches' = [vouches EXCEPT ![r] = SilentLoss]
    /\ \E end \in 0..durable[r], last \in 0..MaxEpoch :
        /\ \A n \in 1..end : log[r][n].epoch <= last
        /\ Start(r, end, last)
    /\ UNCHANGED restarts

-------------------------------------------------------------------------------------------------------
\* "Changing the voters".

Leaves == Cardinality({v \in 1..Version : versions[v].left # {}})
Changes == Version - 1 - Leaves

\* Rule 10: a leader that has nothing undecided proposes another quorum, when enough of that have the
\* beginning of its epoch and what is committed. What would have no effect is not proposed.
Propose(l) ==
    LET needed == Max({begins[l][promised[l]]} \cup {c.at : c \in committed})
    IN
    /\ role[l] = "leads" /\ leading[l].proposed = NoQuorum /\ Changes < MaxChanges
    /\ promised[l] = LastElected /\ leading[l].version = Version
    /\ \E quorum \in Quorums \ {Quorum} :
        /\ Has(quorum, leading[l].acked, needed) \/ Without("beginning")
        /\ leading' = [leading EXCEPT ![l].proposed = quorum]
        /\ proposals' = proposals \cup {[epoch |-> promised[l], version |-> Version, quorum |-> quorum]}
    /\ UNCHANGED <<ofLog, role, promised, leader_end, registration, elected, versions, fenced>>
    /\ UNCHANGED <<committed, counters>>

\* The metadata log takes a record that changes who votes, or who has the log.
AddVersion(quorum, left) ==
    /\ versions' = Append(versions, [quorum |-> quorum, left |-> left, epoch |-> LastElected])
    /\ proposals' = Overtaken
    /\ UNCHANGED <<ofLog, ofProcess, registration, elected, fenced, committed, counters>>

\* Rule 12: what was proposed is accepted or refused. It has no effect in another epoch or version.
Decide == Changes < MaxChanges /\ \E p \in proposals :
    /\ (p.epoch = LastElected /\ p.version = Version) \/ Without("check")
    /\ AddVersion(p.quorum, {}) \/ AddVersion(Quorum, {})

\* Rule 13: who does not vote leaves, and comes back.
Leave(r) ==
    /\ Leaves < MaxLeaves /\ r \notin Quorum.voters
    /\ AddVersion(Quorum, {r})

\* A leader goes on with what it knows now, which may be enough to commit more.
GoOnLeading(l, knows) ==
    /\ leading' = [leading EXCEPT ![l] = knows]
    /\ committed' = committed \cup Commits(l, knows)
    /\ UNCHANGED <<ofLog, role, promised, leader_end, ofMetadata, counters>>

\* Rules 11 and 13: a leader learns of the next version of its epoch. With that, what it proposed is
\* decided, and what it knew of the disk of one that left counts no more.
Learn(l) ==
    LET next == leading[l].version + 1
        is_gone(r) == r \in versions[next].left /\ ~Without("membership")
        acked == [r \in Replicas |-> IF is_gone(r) THEN None ELSE leading[l].acked[r]]
    IN
    /\ role[l] = "leads" /\ next <= Version
    /\ versions[next].epoch = promised[l] /\ l \notin versions[next].left
    /\ GoOnLeading(l, Leading(acked, next, NoQuorum))

\* Only without rule 12: a leader hears that its proposal is refused, and there is no record of that.
HearRefusal(l) ==
    /\ Without("refusal") /\ leading[l].proposed # NoQuorum
    /\ GoOnLeading(l, [leading[l] EXCEPT !.proposed = NoQuorum])

\* Rule 13: a replica learns that it has left and come back. Its log is gone, and so is what it promised.
ComeBack(r) == \E v \in since[r] + 1..Version :
    /\ r \in versions[v].left
    /\ since' = [since EXCEPT ![r] = v]
    /\ vouches' = [vouches EXCEPT ![r] = TRUE]
    /\ doubt' = [doubt EXCEPT ![r] = FALSE]
    /\ Become(r, "rests", versions[v].epoch)
    /\ GoOn(r, 0, 0)
    /\ UNCHANGED <<registration, restarts, losses>>

Next ==
    \/ \E r \in Replicas, e \in Epochs : BeginEpoch(r, e) \/ Fence(r, e)
    \/ \E r, l \in Replicas : Follow(r, l)
    \/ \E r \in Replicas : AppendRecord(r) \/ Fetch(r) \/ WriteRecord(r) \/ WriteEpochs(r)
    \/ \E r \in Replicas : Restart(r) \/ LoseEnd(r)
    \/ \E e \in Epochs : Elect(e)
    \/ \E r \in Replicas : Propose(r) \/ Learn(r) \/ HearRefusal(r) \/ Leave(r) \/ ComeBack(r)
    \/ Decide

Spec == Init /\ [][Next]_vars

\* Replicas differ in nothing but their names.
Symmetry == Permutations(Replicas)

-------------------------------------------------------------------------------------------------------
\* What must hold.

\* Whether the log of a replica, up to `end`, has all that any leader has ever committed.
HasCommitted(r, end) == \A c \in committed : c.at <= end /\ log[r][c.at] = c.record

\* An epoch has one leader at a time.
OneLeader == \A r, s \in Replicas :
    role[r] = "leads" /\ role[s] = "leads" /\ promised[r] = promised[s] => r = s

\* Logs with the same epoch at the same offset are the same up to there.
LogsAgree == \A r, s \in Replicas : \A n \in DOMAIN log[r] \cap DOMAIN log[s] :
    log[r][n].epoch = log[s][n].epoch => SubSeq(log[r], 1, n) = SubSeq(log[s], 1, n)

\* The leader of the latest epoch has all that is committed. It could not if two leaders had committed
\* different records at one offset.
LeaderHasCommitted == \A r \in Replicas : Leads(r, LastElected) => HasCommitted(r, Len(log[r]))

\* Whoever could be elected next has it too, whichever processes end before that.
NextLeaderHasCommitted ==
    LET disk(r) == IF HasLeft(r) THEN [epoch |-> 0, end |-> 0] ELSE Position(DurableEpochs(r), durable[r])
        loses(r, position) == ElectionSize(Quorum) > 1 +
            Cardinality({s \in Quorum.voters \ {r} : vouches[s] /\ ~IsFarther(disk(s), position)})
    IN \A r \in Quorum.voters :
        \/ ~vouches[r]
        \/ HasCommitted(r, durable[r]) /\ ~HasLeft(r)
        \/ committed = {}
        \/ /\ loses(r, disk(r))
           /\ HasLeft(r) \/ HasCommitted(r, Len(log[r])) \/ loses(r, Position(begins[r], Len(log[r])))

\* What is committed is on a quorum of disks, of which one may have lost it and know that.
EnoughDisks == committed # {} => Quorum.size <=
    Cardinality({r \in Quorum.voters : ~HasLeft(r) /\ (HasCommitted(r, durable[r]) \/ ~vouches[r])})

\* "What only the leader may tell": when a later leader is elected, too few still confirm the former one.
FormerLeaderIsNotConfirmed == \A l \in Replicas : role[l] = "leads" /\ promised[l] < LastElected =>
    \E quorum \in {versions[leading[l].version].quorum, leading[l].proposed} :
        Cardinality({r \in quorum.voters : promised[r] <= promised[l]}) < quorum.size

-------------------------------------------------------------------------------------------------------
\* These must not hold, or the others say little.

CommitsIn(epoch) == \E c \in committed : c.record.epoch = epoch

\* No process that started anew commits what it appended.
NothingHappens == ~(elected[2].registration > 0 /\ CommitsIn(2))

\* Of two voters that both have to commit, none goes on when the leader is gone.
SurvivorIsStuck == ~(CommitsIn(2) /\ \E r \in Replicas : Leads(r, 1))

\* No partition moves to other voters, one of which leads then.
NobodyMoves == ~(/\ CommitsIn(2) /\ elected[2].replica \in Quorum.voters
                 /\ Quorum.voters \cap versions[1].quorum.voters = {})
=======================================================================================================
