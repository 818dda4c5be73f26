package checks

import (
	"slices"
	"sync"
	"time"
)

// Ownership records what a member is given and what is taken from it; a Member embeds it.
type Ownership struct {
	mutex       sync.Mutex
	owned       map[string]bool
	revoked     []string
	assignments int
}

// Assigned counts one assignment.
func (ownership *Ownership) Assigned() {
	ownership.mutex.Lock()
	defer ownership.mutex.Unlock()
	ownership.assignments++
}

// Give records partitions, as TopicPartition writes them, that the member now owns.
func (ownership *Ownership) Give(names ...string) {
	ownership.mutex.Lock()
	defer ownership.mutex.Unlock()
	if ownership.owned == nil {
		ownership.owned = map[string]bool{}
	}
	for _, name := range names {
		ownership.owned[name] = true
	}
}

// Take records partitions that the member owns no more.
func (ownership *Ownership) Take(names ...string) {
	ownership.mutex.Lock()
	defer ownership.mutex.Unlock()
	for _, name := range names {
		delete(ownership.owned, name)
		ownership.revoked = append(ownership.revoked, name)
	}
}

// Owned is a Member's.
func (ownership *Ownership) Owned() []string {
	ownership.mutex.Lock()
	defer ownership.mutex.Unlock()
	var names []string
	for name := range ownership.owned {
		names = append(names, name)
	}
	slices.Sort(names)
	return names
}

// Revoked is a Member's.
func (ownership *Ownership) Revoked() []string {
	ownership.mutex.Lock()
	defer ownership.mutex.Unlock()
	return slices.Clone(ownership.revoked)
}

// Assignments is a Member's.
func (ownership *Ownership) Assignments() int {
	ownership.mutex.Lock()
	defer ownership.mutex.Unlock()
	return ownership.assignments
}

// Written is each of those partitions as TopicPartition writes it, sorted.
func Written(partitions map[string][]int32) []string {
	var names []string
	for topic, numbers := range partitions {
		for _, number := range numbers {
			names = append(names, TopicPartition(topic, number))
		}
	}
	slices.Sort(names)
	return names
}

// Collect waits for the first message at most that long, then takes what is there.
func Collect[Message any](
	messages <-chan Message, limit time.Duration, received func(Message) Record,
) []Record {
	var records []Record
	wait := time.After(limit)
	for {
		select {
		case message := <-messages:
			records = append(records, received(message))
			wait = time.After(5 * time.Millisecond)
		case <-wait:
			return records
		}
	}
}
