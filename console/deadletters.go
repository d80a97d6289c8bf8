package console

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/outbox/deadletter"
)

func (r *request) deadLetters() *deadletter.Letters {
	letters, _ := letteradmin.New(r.pool, deadletter.Config{Schema: r.schema, Timeout: statementTimeout}) // the open store has validated these
	return letters
}

type deadLetterList struct {
	Filter       deadletter.Filter
	Open, Closed string // links
	Groups       []deadLetterGroup
	Letters      []deadletter.Letter
	History      []activity
	Pager        pager
}

// parkedPerPage limits how many parked dead letters the list page reads to count them by group.
const parkedPerPage = 5000

type deadLetterGroup struct {
	deadletter.Group
	Parked     int64
	MoreParked bool // the count stopped early
}

// Retrying returns how many dead letters of the group are still retried, or 0 if a count is incomplete.
func (g deadLetterGroup) Retrying() int64 {
	if g.MoreParked || g.More {
		return 0
	}
	return max(0, g.Letters-g.Parked)
}

// ActionURL returns the link to an action on the group's current members. Later failures are left out.
func (g deadLetterGroup) ActionURL(verb string) string {
	return link("deadletter-"+verb, "consumer", g.Consumer, "version", g.Version, "cause", g.Fingerprint,
		"until", g.Newest.Add(time.Microsecond).Format(time.RFC3339Nano))
}

func deadLetterFilter(r *request) (f deadletter.Filter, err error) {
	f = deadletter.Filter{Tenant: r.tenant(), Consumer: r.param("consumer"), Fingerprint: r.param("cause"), Limit: 50}
	if text := r.param("version"); text != "" { // negative for a rebuild
		if f.Version, err = strconv.Atoi(text); err != nil {
			return f, badRequest("Version %q is not a whole number.", text)
		}
	}
	if text := r.param("until"); text != "" {
		if f.Until, err = time.Parse(time.RFC3339Nano, text); err != nil {
			return f, badRequest("Until %q is not a time like 2026-01-02T15:04:05Z.", text)
		}
	}
	return f, nil
}

func deadLettersPage(ctx context.Context, r *request) (page, error) {
	f, err := deadLetterFilter(r)
	if err != nil {
		return page{}, err
	}
	d := deadLetterList{Open: r.addressWith("state", "", "after", ""), Closed: r.addressWith("state", "closed", "after", "")}
	if d.Groups, err = deadLetterGroups(ctx, r, f); err != nil {
		return page{}, err
	}
	f.State, f.After = deadletter.State(r.param("state")), r.param("after")
	found, err := r.deadLetters().List(ctx, f)
	if err != nil {
		return page{}, err
	}
	history, err := deadLetterActivity(ctx, r, f.Consumer)
	d.Filter, d.Letters, d.Pager, d.History = f, found.Letters, r.pager("after", found.Next), newest(history, 5)
	return page{Template: "deadletters", Title: "Dead letters", Data: d,
		Subtitle: "Messages that could not be processed. Each blocks the later messages of its key until it succeeds or is discarded."}, err
}

func deadLetterGroups(ctx context.Context, r *request, f deadletter.Filter) (all []deadLetterGroup, err error) {
	if f.Tenant != "" { // a group, and an action on it, spans all tenants
		return nil, nil
	}
	groups, err := r.deadLetters().Groups(ctx, f)
	limit := min(maxDiscards, parkedPerPage/max(len(groups), 1))
	for _, g := range groups {
		parked, err := r.deadLetters().List(ctx, deadletter.Filter{
			Consumer: g.Consumer, Version: g.Version, Fingerprint: g.Fingerprint, Until: f.Until, State: deadletter.Parked, Limit: limit,
		})
		if err != nil {
			return nil, err
		}
		r.hideErrors(&g.Error)
		all = append(all, deadLetterGroup{g, int64(len(parked.Letters)), parked.Next != ""})
	}
	return all, err
}

type deadLetterView struct {
	deadletter.Letter
	Errors        []string
	Waiting       *deadletter.Waiting
	CorrelationID string
	Payload       json.RawMessage
	Redrive       *activity // the latest
	Redriving     bool
	History       []activity
}

func readDeadLetter(ctx context.Context, r *request) (deadletter.Detail, error) {
	id, err := uuid.Parse(r.param("id"))
	if err != nil {
		return deadletter.Detail{}, badRequest("ID %q is not a UUID. Pick a dead letter from the list.", r.param("id"))
	}
	d, err := r.deadLetters().Show(ctx, id)
	if errors.Is(err, deadletter.ErrNotFound) {
		err = notFound("There is no dead letter %s. Resolved ones are deleted after their retention period.", id)
	}
	return d, err
}

// blocksKey reports whether d is the first unresolved message of its key. Only that message can be redriven or
// discarded.
func blocksKey(d deadletter.Detail) bool {
	return d.State.Open() && (d.Waiting == nil || !d.Waiting.First.After(d.Position))
}

func deadLetterPage(ctx context.Context, r *request) (page, error) {
	d, err := readDeadLetter(ctx, r)
	if err != nil {
		return page{}, err
	}
	v := deadLetterView{Letter: d.Letter, Errors: d.Errors, Waiting: d.Waiting, Redriving: d.Plan != uuid.Nil, CorrelationID: d.Message.Metadata.CorrelationID}
	if r.user.Payloads {
		v.Payload = browse.PayloadJSON(d.Message.ContentType, d.Message.Data)
	} else {
		v.Error, v.Errors = hiddenError, []string{hiddenError}
	}
	for _, a := range slices.Backward(d.Actions) {
		entry := activity{At: a.At, Actor: a.Actor, Action: a.What, Reason: a.Reason}
		if a.What == "redrive" && len(v.History) == 0 {
			if plan, err := r.deadLetters().Plan(ctx, a.Plan); err == nil {
				entry = redriveActivity(plan)
				v.Redrive = &entry
			} else if !errors.Is(err, deadletter.ErrNotFound) {
				return page{}, err
			}
		}
		v.History = append(v.History, entry)
	}
	p := page{Template: "deadletter", Title: d.Type + " for " + d.Sequence, Badge: string(d.State), Data: v}
	if blocksKey(d) && !v.Redriving {
		p.Actions = []button{{Label: "Redrive", URL: link("deadletter-redrive", "id", d.ID), Style: "primary"}}
	}
	if blocksKey(d) {
		p.Actions = append(p.Actions, button{Label: "Discard", URL: link("deadletter-discard", "id", d.ID), Style: "danger"})
	}
	return p, nil
}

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
		r.hideErrors(&s.Examples[0].Error)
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
