package console

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/daybook-go/daybook/internal/safetext"
	"github.com/daybook-go/daybook/outbox/deadletter"
)

// maxDiscards limits a discard to the size that fits in one request. Unlike a redrive, a discard is not done by a
// worker.
const maxDiscards = 500

// deadLetterSelection is one dead letter, or all parked dead letters with one cause.
type deadLetterSelection struct {
	deadletter.Preview
	selection deadletter.Selection
	back      string
}

func selectDeadLetters(ctx context.Context, r *request) (s deadLetterSelection, err error) {
	if r.param("cause") == "" {
		d, err := readDeadLetter(ctx, r)
		if err != nil {
			return s, err
		}
		s.selection, s.back = deadletter.One(d.ID), link("deadletter", "id", d.ID)
	} else {
		f, err := deadLetterFilter(r)
		if err != nil {
			return s, err
		}
		s.selection, s.back = deadletter.Matching(f), "deadletters"
	}
	s.Preview, err = r.deadLetters().Preview(ctx, s.selection)
	if errors.Is(err, deadletter.ErrNotFound) || errors.Is(err, deadletter.ErrRefused) {
		err = conflict("These dead letters have been resolved or retried meanwhile. Open the list again.")
	}
	if len(s.Examples) > 0 {
		r.hideDeadLetterErrors(ctx, deadLetterError{s.Examples[0].ID.String(), &s.Examples[0].Error})
	}
	return s, err
}

// confirmation describes an action on count of the selected dead letters.
func (s deadLetterSelection) confirmation(label, text string, count int) (action, error) {
	if count == 0 {
		return action{}, conflict("These dead letters are already being redriven, or wait behind earlier ones of their keys.")
	}
	a := action{Title: label + " " + plural(count, "dead letter") + "?", Text: text, Button: label, Back: s.back, State: fmt.Sprint(count)}
	var keys []string
	for _, l := range s.Examples {
		keys, a.State = append(keys, l.Sequence), a.State+l.ID.String()
	}
	if more := s.Letters - len(keys); more > 0 {
		keys = append(keys, "and "+number(more)+" more")
	}
	a.Facts = []fact{{"Consumer", s.Consumer}, {"Error", s.Examples[0].Error}, {"Blocked keys", strings.Join(keys, ", ")}, {"Waiting behind", plural(s.Queued, "message")}}
	if count < s.Letters {
		a.Facts = append(a.Facts, fact{"Left out", number(s.Letters-count) + " already being redriven, or behind another dead letter"})
	}
	return a, nil
}

func redriveDeadLetters(ctx context.Context, r *request) (action, error) {
	s, err := selectDeadLetters(ctx, r)
	if err != nil {
		return action{}, err
	}
	a, err := s.confirmation("Redrive", "A worker processes each message again, then the messages waiting behind it. "+
		"The redrive stops at the first one that fails again.", s.Letters-s.NotFirst-s.Planned)
	a.Run = func(ctx context.Context, reason string) (string, error) {
		plan, err := r.deadLetters().Redrive(ctx, s.selection, deadletter.Options{Actor: r.user.Name, Reason: reason, Expect: s.Letters})
		return "Redrive of " + plural(plan.Items, "dead letter") + " requested.", err
	}
	return a, err
}

func discardDeadLetters(ctx context.Context, r *request) (action, error) {
	s, err := selectDeadLetters(ctx, r)
	if err != nil {
		return action{}, err
	}
	if s.Letters > maxDiscards {
		return action{}, conflict("The console discards at most %d dead letters at once, and this cause has %s. Run `%s`.",
			maxDiscards, number(s.Letters), safetext.Command("daybook deadletter discard --group %s --reason WHY", r.param("cause")))
	}
	a, err := s.confirmation("Discard", "The consumer skips each message and continues with those waiting behind it. "+
		"Once a later message of the key is processed, this cannot be reversed.", s.Letters-s.NotFirst)
	a.Danger = true
	a.Run = func(ctx context.Context, reason string) (string, error) {
		done, err := r.deadLetters().Discard(ctx, s.selection, deadletter.Options{Actor: r.user.Name, Reason: reason, Expect: s.Letters})
		message := "Discarded " + plural(len(done.Letters), "dead letter") + "."
		if err != nil && len(done.Letters) > 0 {
			return message + " The rest was interrupted: discard again to continue.", nil
		}
		return message, err
	}
	return a, err
}
