------------------------------------------ MODULE Metadata ------------------------------------------
(* How the voters of the metadata log elect its leader when one disk loses the end of its log. The rules are
   those of "The metadata log" in docs/internals/replication.md. Run by scripts/model.

   What is modelled: terms and durable votes, votes in doubt, abstention, crashes, and one disk that loses
   the end of its log in a crash, either unnoticed or together with its marks.

   What is simpler than in the product: a record is durable when it is appended; a follower takes its
   leader's whole log in one step; a response reaches the candidate at once; a voter stands at any time, so
   neither the pre-vote nor clocks matter.

   What is not modelled: changes of the voters, snapshots, and an election that stops waiting for absent
   voters. *)
EXTENDS Integers, Sequences, FiniteSets, TLC

CONSTANTS Voters, MaxTerm, MaxRecords, MaxCrashes,
    Mutant          \* the rule that is taken out, as tests/source/mutants.tsv numbers it

VARIABLES
    log,            \* the term of each record; a leader appends one when it is elected
    voted,          \* the last term in which the voter has voted, durably
    state,          \* of its log's end: "verified", "in doubt" or "unverified"
    term,           \* the latest term that the process knows
    role,           \* "follows", "stands" or "leads"
    responses,      \* of a candidate: "vote", "vote in doubt", "abstention" or "none" from each voter
    acked,          \* of a leader: how many records each voter has acknowledged
    committed,      \* the logs that were committed, each up to a record of its leader's term
    appended, crashes, has_lost

counters == <<appended, crashes, has_lost>>
vars == <<log, voted, state, term, role, responses, acked, committed, counters>>

Without(rule) == Mutant = rule
IsMajority(S) == 2 * Cardinality(S) > Cardinality(Voters)
LastTerm(records) == IF records = << >> THEN 0 ELSE records[Len(records)]
IsFarther(a, b) == LastTerm(a) > LastTerm(b) \/ (LastTerm(a) = LastTerm(b) /\ Len(a) > Len(b))
Larger(x, y) == IF x > y THEN x ELSE y
NoResponses == [v \in Voters |-> "none"]
NothingAcked == [v \in Voters |-> 0]

Abstains(v) == state[v] = "unverified" /\ ~Without("B49")
VoteOf(v) == IF state[v] = "in doubt" /\ ~Without("P46") THEN "vote in doubt" ELSE "vote"

Init ==
    /\ log = [v \in Voters |-> << >>]
    /\ voted = [v \in Voters |-> 0]
    /\ state = [v \in Voters |-> "verified"]
    /\ term = [v \in Voters |-> 0]
    /\ role = [v \in Voters |-> "follows"]
    /\ responses = [v \in Voters |-> NoResponses]
    /\ acked = [v \in Voters |-> NothingAcked]
    /\ committed = {} /\ appended = 0 /\ crashes = 0 /\ has_lost = FALSE

Become(v, what, in_term) ==
    /\ role' = [role EXCEPT ![v] = what]
    /\ term' = [term EXCEPT ![v] = in_term]

Stand(c) ==
    /\ ~Abstains(c) /\ role[c] # "leads" /\ term[c] < MaxTerm
    /\ Become(c, "stands", term[c] + 1)
    /\ voted' = [voted EXCEPT ![c] = term[c] + 1]
    /\ responses' = [responses EXCEPT ![c] = [NoResponses EXCEPT ![c] = VoteOf(c)]]
    /\ UNCHANGED <<log, state, acked, committed, counters>>

\* One vote in a term, and only for a log that reaches as far as the voter's own.
Vote(v, c) ==
    /\ role[c] = "stands" /\ ~Abstains(v)
    /\ term[v] <= term[c] /\ voted[v] < term[c] /\ ~IsFarther(log[v], log[c])
    /\ Become(v, "follows", term[c])
    /\ voted' = [voted EXCEPT ![v] = term[c]]
    /\ responses' = [responses EXCEPT ![c][v] = VoteOf(v), ![v] = NoResponses]
    /\ acked' = [acked EXCEPT ![v] = NothingAcked]
    /\ UNCHANGED <<log, state, committed, counters>>

Abstain(v, c) ==
    /\ role[c] = "stands" /\ Abstains(v)
    /\ responses' = [responses EXCEPT ![c][v] = "abstention"]
    /\ UNCHANGED <<log, voted, state, term, role, acked, committed, counters>>

\* A majority that is not in doubt, or a majority and a response from every voter.
Win(c) ==
    LET With(kinds) == {v \in Voters : responses[c][v] \in kinds} IN
    /\ role[c] = "stands"
    /\ \/ IsMajority(With({"vote"}))
       \/ IsMajority(With({"vote", "vote in doubt"})) /\ With({"none"}) = {}
    /\ Become(c, "leads", term[c])
    /\ log' = [log EXCEPT ![c] = Append(@, term[c])]
    /\ state' = [state EXCEPT ![c] = "verified"]
    /\ responses' = [responses EXCEPT ![c] = NoResponses]
    /\ UNCHANGED <<voted, acked, committed, counters>>

AppendRecord(l) ==
    /\ role[l] = "leads" /\ appended < MaxRecords /\ appended' = appended + 1
    /\ log' = [log EXCEPT ![l] = Append(@, term[l])]
    /\ UNCHANGED <<voted, state, term, role, responses, acked, committed, crashes, has_lost>>

\* A follower that has caught up has verified its end. Its acknowledgement counts whatever it loses later.
Follow(v, l) ==
    LET has == [acked[l] EXCEPT ![v] = Len(log[l]), ![l] = Len(log[l])] IN
    /\ role[l] = "leads" /\ v # l /\ term[v] <= term[l]
    /\ Become(v, "follows", term[l])
    /\ log' = [log EXCEPT ![v] = log[l]]
    /\ state' = [state EXCEPT ![v] = "verified"]
    /\ responses' = [responses EXCEPT ![v] = NoResponses]
    /\ acked' = [acked EXCEPT ![l] = has, ![v] = NothingAcked]
    /\ committed' = IF IsMajority({w \in Voters : has[w] = Len(log[l])})
                    THEN committed \cup {log[l]} ELSE committed
    /\ UNCHANGED <<voted, counters>>

\* The next process finds these records. It knows the term of its last vote, and that of its last record.
Restart(v, records, end) ==
    /\ Become(v, "follows", Larger(voted[v], LastTerm(records)))
    /\ log' = [log EXCEPT ![v] = records]
    /\ state' = [state EXCEPT ![v] = IF @ = "unverified" THEN @ ELSE end]
    /\ responses' = [responses EXCEPT ![v] = NoResponses]
    /\ acked' = [acked EXCEPT ![v] = NothingAcked]
    /\ UNCHANGED <<voted, committed, appended>>

Crash(v) ==
    /\ crashes < MaxCrashes /\ crashes' = crashes + 1
    /\ Restart(v, log[v], "in doubt")
    /\ UNCHANGED has_lost

\* With its marks the loss looks like a torn write. Without them the voter knows that it cannot tell.
CrashAndLoseEnd(v) ==
    /\ ~has_lost /\ has_lost' = TRUE
    /\ \E length \in 0..Len(log[v]), end \in {"in doubt", "unverified"} :
        Restart(v, SubSeq(log[v], 1, length), end)
    /\ UNCHANGED crashes

Next ==
    \/ \E v \in Voters : Stand(v) \/ Win(v) \/ AppendRecord(v) \/ Crash(v) \/ CrashAndLoseEnd(v)
    \/ \E v, w \in Voters : Vote(v, w) \/ Abstain(v, w) \/ Follow(v, w)

Spec == Init /\ [][Next]_vars
Symmetry == Permutations(Voters)

-------------------------------------------------------------------------------------------------------
\* What must hold.

OneLeader == \A v, w \in Voters : role[v] = "leads" /\ role[w] = "leads" /\ term[v] = term[w] => v = w

\* A leader has everything that was committed in its term or before.
LeaderHasCommitted == \A l \in Voters, records \in committed :
    role[l] = "leads" /\ LastTerm(records) <= term[l] =>
        Len(records) <= Len(log[l]) /\ SubSeq(log[l], 1, Len(records)) = records

\* This must not hold, or the others say little: a second leader commits while a voter abstains.
NothingHappens == ~(/\ \E records \in committed : records[1] = 1 /\ LastTerm(records) = 2
                    /\ \E v \in Voters : Abstains(v))
=======================================================================================================
