package bus

import (
	"bytes"
	"slices"
	"sync"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// encodings returns the forms of c's payload that are compared when its key is reused.
func (r *route) encodings(c *Command) (e eventstore.Encodings, err error) {
	e.Data, err = r.comparedData(c)
	pruner, prunes := r.codec.(upcast.Pruner)
	if err != nil || !prunes || c.Payload == nil {
		return e, err
	}
	payload := c.Payload
	if mask := keydetail.MaskOf(c); mask != nil {
		payload = mask(payload)
	}
	plain, err := r.codec.Marshal(payload)
	if err == nil {
		e.Stable, err = pruner.Stable(payload, plain)
	}
	if err == nil {
		e.Stable, err = personal.Mark(r.codec, payload, e.Stable)
	}
	if err != nil { // a stored command can decode to a value that cannot be encoded, such as one with an erased subject
		return eventstore.Encodings{Data: e.Data}, nil
	}
	earlier := sync.OnceValue(func() (all [][]byte) { // a reused key is looked up in several forms
		for _, use := range []upcast.Use{upcast.Plain, upcast.AsCommand} { // it may have been sent, and now be queued, or the reverse
			if data, err := personal.Marshal(upcast.For(r.codec, use), payload); err == nil && !bytes.Equal(data, e.Data) {
				all = append(all, data)
			}
		}
		for data := range pruner.Earlier(payload, plain) {
			if marked, err := personal.Mark(r.codec, payload, data); err == nil {
				all = append(all, marked)
			}
		}
		return all
	})
	e.Earlier = func(yield func([]byte) bool) {
		if yield(e.Data) {
			slices.Values(earlier())(yield)
		}
	}
	return e, nil
}

// compared returns the encodings that are stored with the key of a command that is being executed.
func (c *Command) compared() (eventstore.Encodings, error) {
	s := c.state
	if c.Key == s.generatedKey { // no other release can send it again
		data, err := s.route.comparedData(c)
		return eventstore.Encodings{Data: data}, err
	}
	e, err := s.route.encodings(c)
	if s.route.exposesIDs() && (s.queued || s.stage != nil) { // see [Command.idSource]
		e.Stable = nil
	}
	return e, err
}

// notingMatch returns e with an Earlier that sets *match to the form at which a store stops.
func notingMatch(e eventstore.Encodings, match *[]byte) eventstore.Encodings {
	if earlier := e.Earlier; earlier != nil {
		e.Earlier = func(yield func([]byte) bool) {
			for data := range earlier {
				if !yield(data) {
					*match = data
					return
				}
			}
		}
	}
	return e
}
