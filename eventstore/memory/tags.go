package memory

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/tagging"
	"github.com/daybook-go/daybook/internal/command/tagging/verdict"
)

// tagIndex holds the tags of the log, and the values of unique keys. Store.mu guards it.
type tagIndex struct {
	events  map[tagging.Key][]taggedEvent // in position order
	holders map[tagging.Key]string
	claimed map[string][]tagging.Key // the values that each stream holds
}

type taggedEvent struct {
	index int // in Store.log
	tags  *tagging.Set
}

func newTagIndex() tagIndex {
	return tagIndex{map[tagging.Key][]taggedEvent{}, map[tagging.Key]string{}, map[string][]tagging.Key{}}
}

// add records the tags of the event at an index of the log.
func (x *tagIndex) add(index int, stream string, tags *tagging.Set) {
	for _, tag := range tags.Tags {
		switch tag.Kind {
		case tagging.Plain:
			x.events[tag.Key] = append(x.events[tag.Key], taggedEvent{index, tags})
		case tagging.Release, tagging.ReleaseAll:
			x.claimed[stream] = slices.DeleteFunc(x.claimed[stream], func(key tagging.Key) bool {
				freed := tagging.Released{Key: tag.Key}.Covers(key)
				if freed {
					delete(x.holders, key)
				}
				return freed
			})
		}
	}
}

// claim records the values that an append leaves with its streams. Call it after add for all of its events.
func (x *tagIndex) claim(claims []tagging.Claimed) {
	for _, c := range claims {
		if x.holders[c.Key] != c.Stream {
			x.holders[c.Key], x.claimed[c.Stream] = c.Stream, append(x.claimed[c.Stream], c.Key)
		}
	}
}

// checkTags returns an error if a condition or a claim of writes fails. The caller must hold s.mu.
func (s *Store) checkTags(writes []eventstore.Write) error {
	a := verdict.Of(writes)
	if a == nil {
		return nil
	}
	if second, holder, found := a.Collision(); found {
		return verdict.Taken(second, holder)
	}
	for _, c := range a.Conditions {
		var now tagging.Seen
		for _, e := range s.tags.events[c.Key] {
			if c.Matches(e.tags) {
				now.Add(s.log[e.index].Position.Ordinal())
			}
		}
		if now != c.Seen {
			return verdict.Changed(c)
		}
	}
	for _, c := range a.Claims {
		if holder, held := s.tags.holders[c.Key]; held && holder != c.Stream && !a.Frees(c.Key, holder) {
			return verdict.Taken(c, holder)
		}
	}
	return nil
}

// readTagged calls each with the events that q selects.
func (s *Store) readTagged(ctx context.Context, q tagging.Query, each func(eventstore.RecordedEvent) error) error {
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("memory: read the events of %q: %w", q.Name, err)
	}
	s.mu.Lock()
	if q.Now != nil {
		*q.Now = s.clock().UTC().Truncate(time.Microsecond)
	}
	log, tagged := s.log, s.tags.events[q.Key] // both only grow
	s.mu.Unlock()
	for _, e := range tagged {
		if q.Matches(e.tags) {
			if err := each(cloneEvent(log[e.index])); err != nil {
				return err
			}
		}
	}
	return nil
}

// keyHolders returns the stream that holds a value, if any.
func (s *Store) keyHolders(ctx context.Context, key tagging.Key) ([]string, error) {
	if err := ctx.Err(); err != nil {
		return nil, fmt.Errorf("memory: read the events of %q: %w", key.Name, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if holder, held := s.tags.holders[key]; held {
		return []string{holder}, nil
	}
	return nil, nil
}

// tagLocks returns the lock names of keys. This store has no shared locks.
func tagLocks(keys map[tagging.Key]bool) (names []string) {
	for key := range keys {
		names = append(names, tagPrefix+key.Name+" "+key.Value)
	}
	return names
}
