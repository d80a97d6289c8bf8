package flow

import (
	"time"

	"github.com/daybook-go/daybook/eventstore"
)

// Earlier says what a run does with an answer that precedes its start event in the log.
type Earlier int

// The treatments of an earlier answer. A wait can declare the last two.
const (
	EarlierDropped Earlier = iota // it is reported as [AnswerEarly]
	EarlierGuessed                // it counts, and is reported as [GuessEarlierCounts]
	EarlierIgnored
	EarlierCounted
)

const earlierRemedy = "declare in the Wait's step whether such answers count, with Earlier: saga.CountEarlier or Earlier: saga.IgnoreEarlier"

// Awaited describes an answer of a Wait.
type Awaited struct {
	Step    string
	Earlier Earlier // EarlierGuessed if the step declares nothing
}

// Counts reports whether the run receives the answer.
func (a Awaited) Counts() bool { return a.Earlier == EarlierGuessed || a.Earlier == EarlierCounted }

// raceWindow is how long before a start event an answer may be recorded, and still be taken for a race with it.
const raceWindow = time.Hour

// Raced reports whether an event was recorded shortly before a start event.
func Raced(earlier, start *eventstore.RecordedEvent) bool {
	return start.RecordedAt.Sub(earlier.RecordedAt) <= raceWindow
}

// Preceding returns what the first run of a key does with an answer that precedes its start event in the log.
//
// Without a declaration, the order of two streams is taken for a matter of chance. Within one stream it is not: the
// aggregate knew the answer when it decided on the start, as an account knows its last deposit when it is overdrawn.
func (r Routing) Preceding(answer, start *eventstore.RecordedEvent) Awaited {
	a := r.Awaited[answer.Type]
	if a.Earlier == EarlierGuessed && (answer.ShortStream() == start.ShortStream() || !Raced(answer, start)) {
		a.Earlier = EarlierDropped
	}
	return a
}
