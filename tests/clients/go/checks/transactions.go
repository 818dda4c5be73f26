package checks

// Transactional is a producer for partition 0 of one topic, whose name is also its id and its group.
type Transactional interface {
	// Write begins a transaction with one record, and with the offset unless that is 0.
	Write(value string, offset int64) error
	End(commits bool) error
	Close()
}

// Transacts is a Client that has transactions, and whose readers see only committed records.
type Transacts interface {
	Transactional(topic string) (Transactional, error)
}

// The steps of transaction_checks.py.
func (run *Run) transactions() string {
	topic, client := run.create("transactions", 1), run.client.(Transacts)
	first := need(client.Transactional(topic))
	defer first.Close()
	must(first.Write("first", 1))
	must(first.End(true))
	must(first.Write("aborted", 2))
	must(first.End(false))
	must(first.Write("fenced", 3))
	second := need(client.Transactional(topic))
	defer second.Close()
	expect(first.End(true) != nil, "a fenced producer has committed")
	must(second.Write("last", 0))
	must(second.End(true))
	var values []string
	var offsets []int64
	for _, record := range run.read(topic, 1, Earliest, 2) {
		values, offsets = append(values, string(record.Value)), append(offsets, record.Offset)
	}
	equal(values, []string{"first", "last"}, "committed records")
	if !IsDisturbed {
		equal(offsets, []int64{0, 6}, "their offsets")
	}
	if run.client.Name() == "franz-go" {
		return "without offsets: it commits only those that it has consumed, as in its copier"
	}
	equal(need(run.client.Committed(topic, topic, 0)).Offset, int64(1), "committed offset")
	return ""
}
