package postgres

import "context"

// GroupAlways makes even a lone append join a group, and runs one group at a time.
func (s *Store) GroupAlways() { s.group.Threshold, s.group.Workers = 0, 1 }

// WatchGroups calls before ahead of each group, and after with the number of appends that it committed.
func (s *Store) WatchGroups(before func(), after func(committed int)) {
	commit := s.group.Commit
	s.group.Commit = func(take func() (context.Context, []*plan)) ([]bool, error) {
		before()
		committed, err := commit(take)
		n := 0
		for _, ok := range committed {
			if ok {
				n++
			}
		}
		after(n)
		return committed, err
	}
}

// WaitingForGroup returns the number of queued appends.
func (s *Store) WaitingForGroup() int { return s.group.Waiting() }

// HasGroupCommit reports whether appends can share transactions.
func (s *Store) HasGroupCommit() bool { return s.group != nil }

// KeyLock returns the advisory lock of an idempotency key.
var KeyLock = (*Store).keyLock
