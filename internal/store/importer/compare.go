package importer

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// storedSQL reads the versions $2 to $3 of the streams $1, whose events follow the positions $4.
const storedSQL = `
SELECT u.ord, e.version, e.id, e.recorded_at, e.type, e.schema_version, e.content_type, e.data,
       e.tenant, e.correlation_id, e.causation_id, e.actor, e.headers
  FROM unnest($1::text[], $2::bigint[], $3::bigint[], $4::bigint[]) WITH ORDINALITY AS u(stream_id, lo, hi, floor, ord),
       LATERAL (SELECT * FROM {schema}.events x
                 WHERE x.stream_id = u.stream_id AND x.version BETWEEN u.lo AND u.hi AND x.position > u.floor
                 ORDER BY x.version LIMIT u.hi - u.lo + 1) e`

// compare compares the chunk's events with those that are stored at the same versions.
func (w Writer) compare(ctx context.Context, tx pgx.Tx, resumed []*stream) error {
	if len(resumed) == 0 {
		return nil
	}
	var names []string
	var from, to, floors, missing []int64
	for _, s := range resumed {
		end := min(s.last(), s.version)
		names, floors = append(names, s.name), append(floors, s.floor)
		from, to, missing = append(from, int64(s.first)), append(to, int64(end)), append(missing, int64(end-s.first)+1)
	}
	var ord int
	var e eventstore.RecordedEvent
	var headers []byte
	m := &e.Metadata
	rows, _ := tx.Query(ctx, w.SQL.stored, names, from, to, floors) // ForEachRow returns the error
	_, err := pgx.ForEachRow(rows, []any{
		&ord, &e.Version, (*[16]byte)(&e.ID), &e.RecordedAt, &e.Type, &e.SchemaVersion, &e.ContentType, &e.Data,
		&m.Tenant, &m.CorrelationID, &m.CausationID, &m.Actor, &headers,
	}, func() (err error) {
		missing[ord-1]--
		s := resumed[ord-1]
		e.Stream = s.id
		if m.Headers, err = protocol.DecodeHeaders(headers); err != nil {
			return err
		}
		difference, err := differenceOf(&e, s.events[e.Version-s.first], cmp.Or(w.Origin.Input, new(eventlog.Input)))
		if err != nil || difference == "" {
			return err
		}
		return w.leaveOut(s, e.Version, fmt.Errorf(
			"%w: stream %q version %d is stored with %s: pass each version once, and the same event in every run; "+
				"set LeaveOutChanged if commands may reach a stream before its import",
			eventstore.ErrConflict, s.name, e.Version, difference))
	})
	for i, s := range resumed {
		if err == nil && missing[i] > 0 {
			err = w.leaveOutDeleted(ctx, tx, s)
		}
	}
	return err
}

// differenceOf names the first part of stored that is not as given says, or returns "". What given leaves empty is not
// compared. Neither are Daybook's own headers, which name the build that has encoded the event.
func differenceOf(stored, given *eventstore.RecordedEvent, input *eventlog.Input) (string, error) {
	if stored.ID != given.ID {
		return fmt.Sprintf("ID %s, not %s", stored.ID, given.ID), nil
	}
	same, err := sameContent(stored.Data, given.Data)
	if err != nil {
		return "", fmt.Errorf("compare stream %q version %d with the stored event: %w", stored.Stream, stored.Version, err)
	}
	var encoding string
	switch {
	case stored.Type != given.Type:
		encoding = fmt.Sprintf("Type %q, not %q", stored.Type, given.Type)
	case !same:
		encoding = "another payload"
	case stored.SchemaVersion != given.SchemaVersion:
		encoding = "another SchemaVersion"
	case stored.ContentType != given.ContentType:
		encoding = "another ContentType"
	}
	if encoding != "" && (input.SamePayload == nil || !input.SamePayload(*stored, *given)) {
		return encoding, nil
	}
	differs := func(stored, given, filledIn string) bool { return given != "" && given != filledIn && given != stored }
	s, g, d := stored.Metadata, given.Metadata, input.Defaults
	switch {
	case !given.RecordedAt.IsZero() && !given.RecordedAt.Equal(stored.RecordedAt):
		return fmt.Sprintf("RecordedAt %s, not %s", stored.RecordedAt.UTC(), given.RecordedAt), nil
	case differs(s.Tenant, g.Tenant, d.Tenant):
		return "another Tenant", nil
	case differs(s.CorrelationID, g.CorrelationID, d.CorrelationID):
		return "another CorrelationID", nil
	case differs(s.CausationID, g.CausationID, d.CausationID):
		return "another CausationID", nil
	case differs(s.Actor, g.Actor, d.Actor):
		return "another Actor", nil
	}
	for name, value := range g.Headers {
		if !strings.HasPrefix(name, "daybook-") && differs(s.Headers[name], value, d.Headers[name]) {
			return fmt.Sprintf("another header %q", name), nil
		}
	}
	return "", nil
}

// sameContent compares two payloads, whose personal values may be encrypted. If a subject is erased in only one of them, as
// when only the source store has forgotten it, the personal values are not compared.
func sameContent(stored, given []byte) (bool, error) {
	if bytes.Equal(stored, given) {
		return true, nil
	}
	a, erasedInA, errA := personal.Reveal(stored)
	b, erasedInB, errB := personal.Reveal(given)
	if !slices.Equal(erasedInA, erasedInB) {
		a, b = personal.Redacted(stored), personal.Redacted(given)
	}
	return bytes.Equal(a, b), cmp.Or(errA, errB)
}

// leaveOutDeleted handles a stream that lacks events below its version. Only a deletion explains that.
func (w Writer) leaveOutDeleted(ctx context.Context, tx pgx.Tx, s *stream) error {
	var deleted bool
	if err := tx.QueryRow(ctx, pgsql.Expand(`SELECT {schema}.is_deleted($1)`, w.Schema), s.name).Scan(&deleted); err != nil {
		return err
	}
	if !deleted {
		return &eventstore.HistoryError{Reason: "events that were stored before are missing from the events table", Remedy: "run `daybook check`"}
	}
	return w.leaveOut(s, s.first, &eventstore.HistoryError{
		Reason: fmt.Sprintf("stream %q was deleted, so its events are missing", s.name), Remedy: "remove it from the input, or set LeaveOutChanged",
	})
}
