package erasure

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// Status is the audit record and progress of an erasure.
type Status struct {
	Request
	// Events is the number of events with values of the subject. If it is 0 on completion, check the subject's spelling.
	// For a deletion, it is the number of removed events.
	Events int64 `json:"events"`
	// Unencrypted counts the events with personal values of the subject that were stored before their field was tagged.
	Unencrypted int64 `json:"unencrypted,omitempty"`
	// NotErased names the unencrypted fields of those events, and of commands and saga states. Their values remain in
	// the store. For a deletion, it names the messages that may concern the stream and remain.
	NotErased []string `json:"not_erased,omitempty"`
	// Unchecked names the places that may hold copies, but that the completed erasure could not inspect. Each has a
	// remedy.
	Unchecked []string `json:"unchecked,omitempty"`
	// CompletedAt is zero while anything is pending.
	CompletedAt time.Time `json:"completed_at,omitzero"`
	// FirstCompletedAt is the original CompletedAt of an erasure that was outdated and has been repeated.
	FirstCompletedAt time.Time `json:"first_completed_at,omitzero"`
	// Pending lists the unfinished work, with a remedy where an operator must act.
	Pending []string `json:"pending,omitempty"`

	phase     string
	outdated  bool
	backends  []int
	outlook   outlook
	unchecked []finding.Finding
}

// Complete reports whether nothing is pending.
func (s Status) Complete() bool { return !s.CompletedAt.IsZero() }

// Findings returns NotErased and Unchecked as the findings "erasure-incomplete" and "erasure-unchecked", or as
// "deletion-incomplete" and "deletion-unchecked".
func (s Status) Findings() []finding.Finding {
	found := slices.Clone(s.unchecked)
	if len(s.NotErased) > 0 && s.Stream != "" {
		found = append(found, finding.Finding{
			Code: "deletion-incomplete", Cause: "messages that may concern a deleted stream remain: " + strings.Join(s.NotErased, "; "),
			Remedy: "dismiss the failed commands; the outbox and closed dead letters are cleaned when their retention ends",
		})
	} else if len(s.NotErased) > 0 {
		found = append(found, incompleteFinding(strings.Join(s.NotErased, "; ")))
	}
	return found
}

// outlook predicts whether waiting will complete an erasure. The values are ordered from best to worst.
type outlook int

const (
	working outlook = iota
	stalled
	blocked
)

// All yields every erasure, ordered by subject. Deletions are ordered by stream. An error ends the sequence.
func (e *Erasures) All(ctx context.Context) iter.Seq2[Status, error] {
	return func(yield func(Status, error) bool) {
		for after, more := "", true; more; {
			page, err := e.read(ctx, "subject > $1 ORDER BY subject LIMIT 1000", after)
			if err != nil {
				yield(Status{}, e.wrapError(err))
				return
			}
			for _, s := range page {
				if after = s.key(); !yield(s, nil) {
					return
				}
			}
			more = len(page) > 0
		}
	}
}

// OldestDeletion returns the unfinished deletion that was requested first. found is false if there is none.
func (in *internals) OldestDeletion(ctx context.Context) (s Status, found bool, err error) {
	e := in.erasures
	page, err := e.read(ctx, "completed_at IS NULL AND starts_with(subject, $1) ORDER BY requested_at LIMIT 1", control.DeletionPrefix)
	if err != nil || len(page) == 0 {
		return s, false, e.wrapError(err)
	}
	return page[0], true, nil
}

func (e *Erasures) status(ctx context.Context, subject string) (Status, error) {
	found, err := e.read(ctx, "subject = $1", subject)
	if err != nil {
		return Status{}, err
	} else if len(found) == 0 {
		return Status{}, pgx.ErrNoRows
	}
	return found[0], nil
}

func (e *Erasures) read(ctx context.Context, where, subject string) (page []Status, err error) {
	if err := e.check(); err != nil {
		return nil, err
	}
	err = e.sources.Try(ctx, e.pool, func() (err error) {
		page, err = e.readOnce(ctx, where, subject)
		return err
	})
	return page, err
}

func (e *Erasures) readOnce(ctx context.Context, where, subject string) ([]Status, error) {
	rows, _ := pgsql.Maintenance(e.pool).Query(ctx, e.sql(openSQL+`
SELECT subject, actor, reason, requested_at, events, unencrypted, nullif(not_erased, '{}'), completed_at, first_completed_at, `+versions.IsOutdatedSQL+`, phase,
       `+tenantsql.HasTenantsSQL+`,
       CASE phase WHEN 'transactions' THEN ARRAY(`+awaitedSQL+`) END
  FROM {schema}.erasures e WHERE `+where), subject)
	page, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (s Status, err error) {
		var completed, first pgtype.Timestamptz
		var hasTenants bool
		err = row.Scan(&s.Subject, &s.Actor, &s.Reason, &s.RequestedAt, &s.Events, &s.Unencrypted, &s.NotErased, &completed, &first, &s.outdated, &s.phase, &hasTenants, &s.backends)
		s.RequestedAt, s.CompletedAt, s.FirstCompletedAt = s.RequestedAt.UTC(), completed.Time.UTC(), first.Time.UTC()
		s.splitSubject(hasTenants)
		if s.outdated {
			s.FirstCompletedAt, s.CompletedAt = cmp.Or(s.FirstCompletedAt, s.CompletedAt), time.Time{}
		}
		if s.Unencrypted > 0 && s.NotErased == nil { // an earlier release has only counted them
			s.NotErased = []string{fmt.Sprintf("events were stored without encryption (rows: %d)", s.Unencrypted)}
		}
		return s, err
	})
	for i := 0; i < len(page) && err == nil; i++ {
		err = e.describePending(ctx, &page[i])
	}
	if err != nil {
		return nil, err
	}
	return page, e.addUnchecked(ctx, page)
}

// describePending fills in s.Pending and s.outlook.
func (e *Erasures) describePending(ctx context.Context, s *Status) error {
	switch {
	case s.Complete():
		return nil
	case s.outdated:
		s.Pending = []string{"a worker will repeat it, because it ran with other personal tags or an earlier release"}
		return nil
	case s.phase == phaseConsumers, s.phase == phaseTenant:
		return e.describeConsumers(ctx, s)
	case s.phase == phaseStreams:
		s.Pending = []string{fmt.Sprintf("the events are being removed (so far: %d)", s.Events)}
		return nil
	case s.phase == phaseKeys && s.Subject == "":
		s.Pending = []string{"the events are removed, and running commands have time to finish"}
		return nil
	case s.phase == phaseKeys:
		s.Pending = []string{"processes may still have the key cached"}
		return nil
	case len(s.backends) > 0:
		s.outlook, s.Pending = stalled, []string{fmt.Sprintf("transactions that may have read the values are still open, in the backends %d", s.backends)}
		return nil
	}
	progress, err := versions.ListReaders(ctx, pgsql.Maintenance(e.pool), e.schema, []string{s.key()})
	if err != nil {
		return err
	}
	var readers versions.Readers
	if len(progress) > 0 { // empty if the erasure has just completed
		readers = progress[0]
	}
	marked, err := versions.ListUnerased(ctx, pgsql.Maintenance(e.pool), e.schema, s.key())
	if err != nil {
		return err
	}
	if len(marked) == 0 && s.phase == phaseProjections {
		if err := e.describeMirrors(ctx, s); err != nil || len(s.Pending) > 0 {
			return err
		}
		if views, err := e.refreshingViews(ctx, pgsql.Maintenance(e.pool)); err != nil || len(views) > 0 {
			s.outlook, s.Pending = stalled, []string{"materialized views are being refreshed: " + strings.Join(views, ", ")}
			return err
		}
		if indexes, err := e.staleIndexes(ctx, s.key()); err != nil || len(indexes) > 0 {
			s.Pending = []string{"search indexes are being rebuilt, which waits for older transactions: " + strings.Join(indexes, ", ")}
			return err
		}
	}
	if s.outlook = blocked; len(marked) == 0 || s.phase != phaseProjections {
		s.outlook, s.Pending = working, []string{"copies have yet to be found and removed"}
	}
	var names []string
	for _, u := range marked {
		switch names = append(names, u.Name); {
		case u.NeedsOperator:
		case !u.Callback && slices.Contains(readers.Due, u.Name):
			u.Waits = "waits for the projections that it reads"
		case !u.Live:
			u.Waits += ", but has no worker: start the application" + ifRemoved(u.Kind, u.Ref)
			fallthrough
		case u.Callback:
			s.outlook = min(s.outlook, stalled)
		default:
			s.outlook = working
		}
		// A version and its shadow usually wait for the same thing.
		if text := fmt.Sprintf("projection %q version %d %s", u.Name, u.Number(), u.Waits); !slices.Contains(s.Pending, text) {
			s.Pending = append(s.Pending, text)
		}
	}
	if len(readers.Next) > 0 || !slices.Equal(slices.Compact(names), readers.Marked) { // a step is due, or has just run
		s.outlook = working
	}
	return nil
}
