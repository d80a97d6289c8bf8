package console

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strconv"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/outbox/deadletter"
)

func (r *request) letters() *deadletter.Letters {
	letters, _ := deadletter.New(r.pool, deadletter.Config{Schema: r.schema, Timeout: statementTimeout}) // the open store has validated these
	return letters
}

type letterList struct {
	Filter       deadletter.Filter
	Open, Closed string // links
	Groups       []letterGroup
	Letters      []deadletter.Letter
	History      []activity
	Pager        pager
}

// parkedPerPage limits the dead letters that the list reads to count the parked ones of its groups.
const parkedPerPage = 5000

type letterGroup struct {
	deadletter.Group
	Parked     int64
	MoreParked bool // the count stopped early
}

// Retrying is 0 unless both counts are exact.
func (g letterGroup) Retrying() int64 {
	if g.MoreParked || g.More {
		return 0
	}
	return max(0, g.Letters-g.Parked)
}

// ActionURL selects the group as it is now. Later failures are left out.
func (g letterGroup) ActionURL(verb string) string {
	return link("deadletter-"+verb, "consumer", g.Consumer, "version", g.Version, "cause", g.Fingerprint,
		"until", g.Newest.Add(time.Microsecond).Format(time.RFC3339Nano))
}

func letterFilter(r *request) (f deadletter.Filter, err error) {
	f = deadletter.Filter{Consumer: r.param("consumer"), Fingerprint: r.param("cause"), Limit: 50}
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
	f, err := letterFilter(r)
	if err != nil {
		return page{}, err
	}
	d := letterList{Open: r.with("state", "", "after", ""), Closed: r.with("state", "closed", "after", "")}
	if d.Groups, err = letterGroups(ctx, r, f); err != nil {
		return page{}, err
	}
	f.State, f.After = deadletter.State(r.param("state")), r.param("after")
	found, err := r.letters().List(ctx, f)
	if err != nil {
		return page{}, err
	}
	history, err := letterActivity(ctx, r, f.Consumer)
	d.Filter, d.Letters, d.Pager, d.History = f, found.Letters, r.pager("after", found.Next), newest(history, 5)
	return page{Template: "deadletters", Title: "Dead letters", Data: d,
		Subtitle: "Messages that could not be processed. Each blocks the later messages of its key until it succeeds or is discarded."}, err
}

func letterGroups(ctx context.Context, r *request, f deadletter.Filter) (all []letterGroup, err error) {
	groups, err := r.letters().Groups(ctx, f)
	limit := min(maxDiscards, parkedPerPage/max(len(groups), 1))
	for _, g := range groups {
		parked, err := r.letters().List(ctx, deadletter.Filter{
			Consumer: g.Consumer, Version: g.Version, Fingerprint: g.Fingerprint, Until: f.Until, State: deadletter.Parked, Limit: limit,
		})
		if err != nil {
			return nil, err
		}
		all = append(all, letterGroup{g, int64(len(parked.Letters)), parked.Next != ""})
	}
	var texts []letterError
	for i, g := range all {
		texts = append(texts, letterError{g.Example.String(), &all[i].Error})
	}
	r.hideLetterErrors(ctx, texts...)
	return all, err
}

type letterView struct {
	deadletter.Letter
	Errors        []string
	Waiting       *deadletter.Waiting
	CorrelationID string
	Payload       json.RawMessage
	Redrive       *activity // the latest
	Redriving     bool
	History       []activity
}

func showLetter(ctx context.Context, r *request) (deadletter.Detail, error) {
	id, err := uuid.Parse(r.param("id"))
	if err != nil {
		return deadletter.Detail{}, badRequest("ID %q is not a UUID. Pick a dead letter from the list.", r.param("id"))
	}
	d, err := r.letters().Show(ctx, id)
	if errors.Is(err, deadletter.ErrNotFound) {
		err = notFound("There is no dead letter %s. Resolved ones are deleted after their retention period.", id)
	}
	return d, err
}

// blocksKey reports whether d is the first unresolved message of its key. No other can be redriven or discarded.
func blocksKey(d deadletter.Detail) bool {
	return d.State.Open() && (d.Waiting == nil || d.Waiting.First == d.Position)
}

func deadLetterPage(ctx context.Context, r *request) (page, error) {
	d, err := showLetter(ctx, r)
	if err != nil {
		return page{}, err
	}
	v := letterView{Letter: d.Letter, Errors: d.Errors, Waiting: d.Waiting, Redriving: d.Plan != uuid.Nil, CorrelationID: d.Message.Metadata.CorrelationID}
	if r.hideLetterErrors(ctx, letterError{d.ID.String(), &v.Error}); v.Error == hiddenError {
		v.Errors = []string{hiddenError}
	}
	if r.user.Payloads {
		v.Payload = browse.PayloadJSON(d.Message.ContentType, d.Message.Data)
	}
	for _, a := range slices.Backward(d.Actions) {
		entry := activity{At: a.At, Actor: a.Actor, Action: a.What, Reason: a.Reason}
		if a.What == "redrive" && len(v.History) == 0 {
			if plan, err := r.letters().Plan(ctx, a.Plan); err == nil {
				entry = redriveActivity(plan)
				v.Redrive = &entry
			} else if !errors.Is(err, deadletter.ErrNotFound) {
				return page{}, err
			}
		}
		v.History = append(v.History, entry)
	}
	p := page{Template: "deadletter", Title: d.Type + " for " + d.Sequence, Badge: string(d.State), Data: v}
	if blocksKey(d) && d.Plan == uuid.Nil {
		p.Actions = []button{{Label: "Redrive", URL: link("deadletter-redrive", "id", d.ID), Style: "primary"}}
	}
	if blocksKey(d) {
		p.Actions = append(p.Actions, button{Label: "Discard", URL: link("deadletter-discard", "id", d.ID), Style: "danger"})
	}
	return p, nil
}
