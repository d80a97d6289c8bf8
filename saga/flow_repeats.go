package saga

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// A flow hears each of the commands that share a name. If it takes one reply for that of all, it does its next step
// several times. A correct flow can do that too, so it is only reported.

// sequelsExtra holds the sequels of an instance in Instance.Extra, as JSON. It is stored.
const sequelsExtra = "sequels"

// awaitedReply identifies a reply that is not late. It is stored as a part of a [sequel].
type awaitedReply struct {
	Name    string `json:"name"`
	Undo    bool   `json:"undo,omitempty"`
	Attempt int    `json:"attempt"`
	Latest  int    `json:"latest"` // the highest attempt of that name and direction when the reply arrived
}

// sequel is a command that a reply has led to. It is kept while the flow awaits others that it awaited with that reply.
type sequel struct {
	awaitedReply
	Digest uuid.UUID `json:"digest"`
}

// noteAwaited keeps the reply whose reactions are about to run, for [Effects.checkSequels].
func (fx *Effects) noteAwaited(r Reply) {
	s := fx.i.Step(r.Name)
	if r.Late || s == nil {
		return
	}
	fx.awaited = awaitedReply{Name: r.Name, Undo: r.Undo, Attempt: r.Attempt, Latest: s.Intent}
	if r.Undo {
		fx.awaited.Latest = s.UndoIntent
	}
}

// checkSequels follows a finished reaction. It reports a command that another reply of the same name has led to already.
func (fx *Effects) checkSequels() {
	heard, stored := fx.awaited, fx.i.Extra[sequelsExtra]
	if stored == "" && !fx.awaitsOthers(heard) {
		return
	}
	var sequels []sequel
	_ = json.Unmarshal([]byte(stored), &sequels) // without them, only a report is missed
	for _, c := range fx.fx.Commands {
		retries := stepBase(c.Step) == heard.Name && (c.Direction == flow.Undo) == heard.Undo
		if heard.Name == "" || retries || c.Again || slices.Contains(fx.fx.Closed, c.ID) {
			continue
		}
		next := sequel{heard, fx.digestOf(c)}
		if slices.ContainsFunc(sequels, next.repeats) {
			fx.countGuess(flow.CommandRepeated, heard.Name)
		} else {
			sequels = append(sequels, next)
		}
	}
	open := map[awaitedReply]bool{}
	sequels = slices.DeleteFunc(sequels, func(s sequel) bool {
		s.Attempt = 0
		if _, known := open[s.awaitedReply]; !known {
			open[s.awaitedReply] = fx.awaitsOthers(s.awaitedReply)
		}
		return !open[s.awaitedReply]
	})
	delete(fx.i.Extra, sequelsExtra)
	if len(sequels) > 0 {
		data, _ := json.Marshal(sequels[:min(len(sequels), MaxItems)]) // it has only texts and numbers
		fx.i.Extra[sequelsExtra] = string(data)
	}
}

// repeats reports whether two replies that were awaited together have led to an equal command.
func (s sequel) repeats(earlier sequel) bool {
	return s.Digest == earlier.Digest && s.Name == earlier.Name && s.Undo == earlier.Undo &&
		s.Attempt != earlier.Attempt && s.Attempt <= earlier.Latest
}

// awaitsOthers reports whether the flow can still hear a command that it awaited when a reply arrived.
func (fx *Effects) awaitsOthers(r awaitedReply) bool {
	return r.Name != "" && !flowEnded(fx.i) && slices.ContainsFunc(fx.i.Steps, func(s flow.Step) bool {
		awaited := s.State == flow.Waiting && s.Intent <= r.Latest
		if r.Undo {
			awaited = s.State == flow.Undoing && s.UndoIntent <= r.Latest
		}
		return awaited && flow.CommandName(s.Name) == r.Name
	})
}

// digestOf identifies what a command asks for. It leaves personal values out, because no erasure reaches a digest.
func (fx *Effects) digestOf(c flow.Command) uuid.UUID {
	if fx.m.calls[stepBase(c.Step)] != nil {
		c.Target = "" // it is the call's own key
	}
	return uuid.NewSHA1(fx.i.StartedBy, fmt.Appendf(nil, "%q %q %s %s", c.Type, c.Target, c.Undoes, personal.Redacted(c.Data)))
}
