package bus

import (
	"bytes"
	"context"
	"slices"
	"sync"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/base/forms"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// encodings returns the forms of c's payload that are compared when its key is reused. If the digest of a request's body
// is compared too, the stored form lacks the new fields, because another release may read that body without them.
func (r *route) encodings(ctx context.Context, c *Command) (e forms.Encodings, err error) {
	e.Data, err = r.comparedData(c)
	pruner, payload := r.prunable(c)
	if err != nil || pruner == nil {
		return e, err
	}
	var plain []byte
	if e.Stable, plain = r.stableForm(pruner, payload); e.Stable == nil {
		return e, nil
	}
	if keydetail.DigestOf(ctx, c.Key) != nil {
		if common := r.commonForm(c); common != nil {
			e.Stable, e.Whole = common, e.Stable
		}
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

// prunable returns the codec and the payload of c as it is compared, or nil if that has no stable form.
func (r *route) prunable(c *Command) (upcast.Pruner, any) {
	pruner, _ := r.codec.(upcast.Pruner)
	switch mask := keydetail.MaskOf(c); {
	case pruner == nil || c.Payload == nil:
		return nil, nil
	case mask != nil:
		return pruner, mask(c.Payload)
	}
	return pruner, c.Payload
}

// stableForm returns the stable and the plain encoding of payload. They are nil if it cannot be encoded, as when a stored
// command has an erased subject.
func (r *route) stableForm(pruner upcast.Pruner, payload any) (stable, plain []byte) {
	plain, err := r.codec.Marshal(payload)
	if err == nil {
		stable, err = pruner.Stable(payload, plain)
	}
	if err == nil {
		stable, err = personal.Mark(r.codec, payload, stable)
	}
	if err != nil {
		return nil, nil
	}
	return stable, plain
}

// commonForm returns the stable form of c's payload without its new fields. It returns nil if the type has none.
func (r *route) commonForm(c *Command) (form []byte) {
	if pruner, payload := r.prunable(c); pruner != nil {
		if older := pruner.WithoutNewFields(payload); older != nil {
			form, _ = r.stableForm(pruner, older)
		}
	}
	return form
}

// compared returns the encodings that are stored with the key of a command that is being executed.
func (c *Command) compared() (forms.Encodings, error) {
	s := c.state
	if c.Key == s.generatedKey { // no other release can send it again
		data, err := s.route.comparedData(c)
		return forms.Encodings{Data: data}, err
	}
	e, err := s.route.encodings(s.base, c)
	if s.route.exposesIDs() && (s.queued || s.stage != nil) { // see [Command.idSource]
		e.Stable, e.Whole = nil, nil
	}
	return e, err
}

// notingMatch returns e with an Earlier that sets *match to the form at which a store stops.
func notingMatch(e forms.Encodings, match *[]byte) forms.Encodings {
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
