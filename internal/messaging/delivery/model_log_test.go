package delivery_test

import (
	"cmp"
	"slices"
)

// This file models the log: appends that interleave their positions and commit late, the outbox rows, and the safe
// head.

const (
	modelPartitions = 3
	modelStreams    = 7 // a stream lies in partition stream % modelPartitions
	modelKinds      = 4 // event kinds, by which routes filter
	modelBlock      = 8 // positions per block; an outbox row never spans two blocks
)

// modelEverything is a topic with every event, so the log can replace it. modelChosen has a filter that changes during
// a run, and also enqueued messages that are not in the log.
const (
	modelEverything = iota
	modelChosen
	modelTopics
	modelAny = -1 // topic or partition of a query
)

// modelChains has one number for each topic and partition.
type modelChains [modelTopics][modelPartitions]int64

// modelMessage is a message in the outbox. Its content is unique, even across restores.
type modelMessage struct {
	position, content        int64
	topic, partition, stream int
}

type modelEvent struct {
	position, content int64
	kind              int
}

// modelRow is an outbox row. It refers to the versions from..to of a stream, or holds an enqueued message.
type modelRow struct {
	first, last              int64
	topic, partition, stream int
	from, to                 int
	enqueued                 int64
}

// modelRoute has a bit for each kind of event that it accepts.
type modelRoute uint

func (r modelRoute) accepts(kind int) bool { return r>>kind&1 == 1 }

// modelAppend is an open transaction. It has registered the sequence's value, and draws one position at a time.
type modelAppend struct {
	registered       int64
	stream           int
	events, commands int // still to be drawn
	routes           [modelTopics]modelRoute
	drawn, enqueued  []modelEvent
}

// modelLog holds the committed state and the open transactions.
type modelLog struct {
	streams  [modelStreams][]modelEvent // version v is at v-1
	rows     []modelRow                 // by first position, then topic
	written  []modelMessage             // every message ever written, including cleaned ones
	highest  int64                      // committed position
	sequence int64
	routes   [modelTopics]modelRoute
	open     []*modelAppend
}

// begin starts an append, unless another append has locked the stream.
func (l *modelLog) begin(stream, events, commands int) {
	if slices.ContainsFunc(l.open, func(a *modelAppend) bool { return a.stream == stream }) {
		return
	}
	l.open = append(l.open, &modelAppend{
		registered: l.sequence, stream: stream, events: events, commands: commands, routes: l.routes,
	})
}

// draw assigns the next position to the append: first to its events, then to its enqueued messages. It reports false if
// none is left.
func (l *modelLog) draw(a *modelAppend, content int64, kind int) bool {
	e := modelEvent{position: l.sequence + 1, content: content, kind: kind}
	switch {
	case a.events > 0:
		a.events--
		a.drawn = append(a.drawn, e)
	case a.commands > 0:
		a.commands--
		a.enqueued = append(a.enqueued, e)
	default:
		return false
	}
	l.sequence++
	return true
}

// end removes a transaction. Unless it has committed, its positions stay unused.
func (l *modelLog) end(a *modelAppend) {
	l.open = slices.DeleteFunc(l.open, func(o *modelAppend) bool { return o == a })
}

// commit makes events and rows visible together: a row for each topic, contiguous run of accepted versions, and block.
func (l *modelLog) commit(a *modelAppend, rules modelRules) {
	partition := a.stream % modelPartitions
	base := len(l.streams[a.stream])
	l.streams[a.stream] = append(l.streams[a.stream], a.drawn...)
	for topic, route := range a.routes {
		run := -1
		for i, e := range a.drawn {
			if !route.accepts(e.kind) {
				run = -1
				continue
			}
			version := base + i + 1
			if run >= 0 && (rules.rowsCrossBlocks || l.rows[run].first/modelBlock == e.position/modelBlock) {
				l.rows[run].last, l.rows[run].to = e.position, version
			} else {
				run = len(l.rows)
				l.rows = append(l.rows, modelRow{
					first: e.position, last: e.position, topic: topic, partition: partition, stream: a.stream, from: version, to: version,
				})
			}
			l.write(e, topic, a.stream)
		}
	}
	for _, e := range a.enqueued {
		l.rows = append(l.rows, modelRow{
			first: e.position, last: e.position, topic: modelChosen, partition: partition, stream: a.stream, enqueued: e.content,
		})
		l.write(e, modelChosen, a.stream)
	}
	for _, e := range slices.Concat(a.drawn, a.enqueued) {
		l.highest = max(l.highest, e.position)
	}
	slices.SortFunc(l.rows, func(a, b modelRow) int {
		return cmp.Or(cmp.Compare(a.first, b.first), cmp.Compare(a.topic, b.topic))
	})
	l.end(a)
}

func (l *modelLog) write(e modelEvent, topic, stream int) {
	l.written = append(l.written, modelMessage{
		position: e.position, content: e.content, topic: topic, partition: stream % modelPartitions, stream: stream,
	})
}

// safe returns the safe head.
func (l *modelLog) safe(rules modelRules) int64 {
	safe := l.highest
	if rules.unsafeHead {
		return safe
	}
	for _, a := range l.open {
		safe = min(safe, a.registered)
	}
	return safe
}

// between reads a partition's events from the log, and returns those that route accepts as messages of topic.
func (l *modelLog) between(after, upTo int64, topic, partition int, route modelRoute) []modelMessage {
	var found []modelMessage
	for stream := partition; stream < modelStreams; stream += modelPartitions {
		for _, e := range l.streams[stream] {
			if e.position > after && e.position <= upTo && route.accepts(e.kind) {
				found = append(found, modelMessage{e.position, e.content, topic, partition, stream})
			}
		}
	}
	slices.SortFunc(found, func(a, b modelMessage) int { return cmp.Compare(a.position, b.position) })
	return found
}

func (l *modelLog) clone() modelLog {
	c := *l
	for i := range c.streams {
		c.streams[i] = slices.Clone(c.streams[i])
	}
	c.rows, c.written, c.open = slices.Clone(c.rows), slices.Clone(c.written), nil
	return c
}
