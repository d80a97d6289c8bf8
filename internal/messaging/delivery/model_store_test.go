package delivery_test

import (
	"cmp"
	"slices"
)

// This file models the store: the state of one database, which a restore rolls back as a whole. It includes page reads
// and cleanup.

type modelStore struct {
	modelLog
	rules   modelRules
	epoch   int
	cleaned int64 // the cleanup watermark: rows at or below it may be removed
	relay   modelRelayRow
	groups  []*modelGroup
	// pause is called between two statements of a reader, to let other processes run.
	pause func()
}

// modelRelayRow is the relay's stored state: the fencing token, the checkpoint and the last message of each chain.
type modelRelayRow struct {
	fence      int
	checkpoint int64
	tails      modelChains
	rev        int               // incremented when an operator changes the blocked keys
	blocked    []modelBlockedKey // committed with the checkpoint
}

// modelGroup is the committed state of a consumer. Effects and checkpoints change together.
type modelGroup struct {
	name       string
	topic      int
	registered bool
	lost       bool  // cleanup does not wait for the group
	excused    int64 // the cleanup watermark when the group registered
	start      int64 // the start position; the group needs nothing at or below it
	applied    [modelPartitions]int64
	effects    []modelMessage
	gaps       []modelGap
}

// modelGap is a range of messages whose loss the owner of a lost group has accepted.
type modelGap struct {
	partition   int
	after, upTo int64
}

func (g *modelGroup) floor() int64 { return slices.Min(g.applied[:]) }

type modelQuery struct {
	topic, partition int // modelAny: all
	after, upTo      int64
	rows, limit      int
}

type modelPage struct {
	messages []modelMessage
	through  int64 // the page is complete up to here
	cleaned  int64
}

// page reads messages by position, looking at a bounded number of rows.
func (s *modelStore) page(q modelQuery) modelPage {
	if q.upTo == 0 {
		q.upTo = max(q.after, s.safe(s.rules))
	}
	page := modelPage{cleaned: s.cleaned}
	s.pause()
	rows, through := s.openRows(q)
	page.through = through
	for _, r := range rows {
		page.messages = append(page.messages, s.expand(r, q.after, through)...)
	}
	if !s.rules.rowByRow {
		slices.SortFunc(page.messages, func(a, b modelMessage) int {
			return cmp.Or(cmp.Compare(a.position, b.position), cmp.Compare(a.topic, b.topic))
		})
	}
	if n := q.limit; n < len(page.messages) {
		page.through = page.messages[n-1].position
		for !s.rules.tiesCut && n < len(page.messages) && page.messages[n].position == page.through {
			n++
		}
		page.messages = page.messages[:n]
	}
	s.pause()
	if !s.rules.cleanedReadFirst {
		page.cleaned = s.cleaned
	}
	return page
}

// openRows returns the rows of a page and the position up to which they are complete. It includes all rows that span
// q.after, which begin in the same block. It then adds up to q.rows later rows, plus any that begin at the same
// position as the last. The page ends where the next row begins.
func (s *modelStore) openRows(q modelQuery) ([]modelRow, int64) {
	block := q.after / modelBlock * modelBlock
	if s.rules.openForgotten {
		block = q.after + 1
	}
	var rows []modelRow
	var furthest int64
	beyond := 0
	for _, r := range s.rows {
		switch {
		case r.first < block || r.last <= q.after || r.first > q.upTo:
			continue
		case q.topic != modelAny && r.topic != q.topic, q.partition != modelAny && r.partition != q.partition:
			continue
		}
		counts := r.first > q.after || s.rules.openCounted
		if counts && beyond >= q.rows && (r.first > rows[len(rows)-1].first || s.rules.openCounted) {
			end := r.first - 1
			if s.rules.pageNotCut {
				end = min(furthest, q.upTo)
			}
			return rows, max(end, q.after)
		}
		if counts {
			beyond++
		}
		rows, furthest = append(rows, r), max(furthest, r.last)
	}
	return rows, q.upTo
}

func (s *modelStore) expand(r modelRow, after, upTo int64) []modelMessage {
	if r.enqueued != 0 {
		if r.first <= after || r.first > upTo {
			return nil
		}
		return []modelMessage{{r.first, r.enqueued, r.topic, r.partition, r.stream}}
	}
	var messages []modelMessage
	for _, e := range s.streams[r.stream][r.from-1 : r.to] {
		if e.position > after && e.position <= upTo {
			messages = append(messages, modelMessage{e.position, e.content, r.topic, r.partition, r.stream})
		}
	}
	return messages
}

// cleanableUpTo returns the position up to which the relay has published and every registered group has applied.
func (s *modelStore) cleanableUpTo() int64 {
	least := s.relay.checkpoint
	for _, g := range s.groups {
		if g.registered && !g.lost && !s.rules.droppedOnceSent {
			least = min(least, g.floor())
		}
	}
	for _, a := range s.relay.blocked {
		if !s.rules.blockedCleaned {
			least = min(least, a.cleanableUpTo())
		}
	}
	return least
}

// raiseCleaned and dropRows are separate transactions, in this order, so a reader that misses a row also sees the
// watermark.
func (s *modelStore) raiseCleaned() { s.cleaned = max(s.cleaned, s.cleanableUpTo()) }

func (s *modelStore) dropRows() {
	upTo := s.cleaned
	if s.rules.droppedBeforeRaised {
		upTo = max(upTo, s.cleanableUpTo())
	}
	last := len(s.rows) - 1 // retained, so that the highest position does not decrease
	s.rows = slices.DeleteFunc(slices.Clone(s.rows), func(r modelRow) bool { return r.last <= upTo && r != s.rows[last] })
}

// declareLost marks the groups that are further behind than the retention as lost.
func (s *modelStore) declareLost(retention int64) {
	for _, g := range s.groups {
		if g.registered && g.floor()+retention < s.relay.checkpoint {
			g.lost = true
		}
	}
}

// register makes cleanup wait for the group, even if it was lost.
func (s *modelStore) register(g *modelGroup) {
	g.registered, g.lost, g.excused = true, false, s.cleaned
}

// clone returns a backup of the committed state.
func (s *modelStore) clone() *modelStore {
	c := *s
	c.modelLog = s.modelLog.clone()
	c.groups = nil
	c.relay.blocked = slices.Clone(s.relay.blocked)
	for _, g := range s.groups {
		copied := *g
		copied.effects, copied.gaps = slices.Clone(g.effects), slices.Clone(g.gaps)
		c.groups = append(c.groups, &copied)
	}
	return &c
}
