package transfer

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/evolution/shape"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// stageSQL creates the table of the input's lines. position is the line number. Only an event has all columns; a
// tenant's state is in type, and its reason in data. An event's version, id and recorded_at are NULL if its line omits them.
// encrypted and cleartext list the subjects of its personal values.
const stageSQL = `
SET jit = off;
CREATE TEMP TABLE lines (
  position bigint PRIMARY KEY, kind text, subject text COLLATE "C", data bytea,
  stream_id text COLLATE "C", version bigint, id uuid, recorded_at timestamptz, type text COLLATE "C", schema_version int, flags int,
  partition_key text COLLATE "C", content_type text COLLATE "C", tenant text COLLATE "C", correlation_id text COLLATE "C",
  causation_id text COLLATE "C", actor text COLLATE "C", headers bytea, encrypted text[] COLLATE "C", cleartext text[] COLLATE "C",
  closes boolean, starts_period boolean, imported boolean)`

const stageColumns = `position kind subject data stream_id tenant type actor version id recorded_at schema_version flags partition_key
content_type correlation_id causation_id headers encrypted cleartext closes starts_period imported`

// input is the state of reading a file.
type input struct {
	Counts
	line     int64
	isExport bool // the file has a header
	ended    bool
	releases []string // of the end line
	exported bool     // an event has a position, as in an export or a part of one
	// lacksLifecycle means that the file is the export of an earlier release.
	lacksLifecycle bool
	keyring        wrappedRoot
	sealedBy       uuid.UUID                   // the keyring that the encrypted payloads name
	tagged         map[string][]personal.Field // the target's personal fields, by event type

	into     string // the tenant for lines without one
	runSagas bool
	// enable means that the import turns tenants on, which needs a store that no application has used.
	hasTenants, unused, enable bool
}

// stage validates each line of r by itself, and copies it to the table lines.
func (im *importer) stage(ctx context.Context, r io.Reader) error {
	if err := pgsql.DedicateToMaintenance(ctx, im.conn); err != nil {
		return err
	}
	if _, err := im.conn.Exec(ctx, stageSQL); err != nil {
		return fmt.Errorf("create a temporary table, which needs the TEMPORARY privilege on the database: %w", err)
	}
	fields, err := shapecheck.PersonalFields(ctx, im.conn, im.Schema)
	if err != nil {
		return err
	}
	in := &im.input
	in.into, in.runSagas = im.Tenant, im.RunSagas
	if err := im.conn.QueryRow(ctx, im.sql(`
SELECT `+tenantsql.HasTenantsSQL+`, NOT EXISTS (SELECT FROM {schema}.streams) AND NOT EXISTS (`+registry.RegisteredSQL()+`) AND NOT `+shapecheck.CheckedSQL)).
		Scan(&in.hasTenants, &in.unused); err != nil {
		return err
	} else if in.into != "" && !in.hasTenants {
		return tenantsql.ErrDisabled
	}
	in.tagged = map[string][]personal.Field{}
	for _, f := range fields {
		if f.Kind == shape.Event {
			in.tagged[f.Type] = append(in.tagged[f.Type], f)
		}
	}
	text, err := openText(r)
	if err != nil {
		return err
	}
	lines := scanLines(text)
	var lineErr error // not returned to COPY, which would send it to the server's log
	columns := strings.Fields(stageColumns)
	_, err = im.conn.CopyFrom(ctx, pgx.Identifier{"lines"}, columns, pgx.CopyFromFunc(func() ([]any, error) {
		for lineErr == nil && lines.Scan() {
			in.line++
			if lineErr = text.Check(lines.Bytes()); lineErr != nil {
				break
			}
			var row []any
			if row, lineErr = in.add(bytes.Trim(lines.Bytes(), " \t\r")); row != nil && lineErr == nil {
				return append(row, make([]any, len(columns)-len(row))...), nil
			}
		}
		return nil, nil
	}))
	switch readErr := lines.Err(); {
	case err != nil:
		return err
	case errors.Is(readErr, bufio.ErrTooLong):
		return fmt.Errorf("line %d: the text is longer than 96 MiB: write one event per line, with a payload of at most 64 MiB", in.line+1)
	case readErr != nil:
		return fmt.Errorf("read the input after line %d: %w: check that it is a whole, undamaged file", in.line, readErr)
	case lineErr != nil:
		return fmt.Errorf("line %d: %w", in.line, lineErr)
	case in.isExport && !in.ended:
		return fmt.Errorf("line %d: the export is cut off, because its end line is missing: finish the export, or copy the file again", in.line)
	case !in.isExport && in.Events == 0:
		return errors.New("the input has no events, as after a failed export: check the file, or the command that wrote it")
	case in.sealedBy != uuid.Nil && in.sealedBy != in.keyring.ID:
		return fmt.Errorf("events are encrypted with keyring %s, which the input lacks: keep the keyring, subject_key and erasure lines of the export", in.sealedBy)
	}
	return nil
}

// add validates a line, and returns its row of the table lines. The row is nil if the line needs none.
func (in *input) add(text []byte) (row []any, _ error) {
	if len(text) == 0 {
		return nil, nil
	}
	l, err := parseLine(text, in.isExport)
	switch {
	case err != nil:
		return nil, err
	case in.ended, l.Header != nil && (in.isExport || in.Counts != Counts{}):
		return nil, errors.New("an export is joined with other lines: import each file by itself")
	case l.Header != nil && l.Header.Format != formatVersion:
		return nil, invalid("format", l.Header.Format, "is unknown", "import it with the release of daybook that wrote it, or a later one")
	case l.Header != nil:
		in.isExport, in.enable = true, l.Header.Tenants && in.unused && !in.hasTenants
		in.hasTenants = in.hasTenants || in.enable
		in.lacksLifecycle = !l.Header.Lifecycle
	case l.State != nil && !in.hasTenants:
		return nil, tenantsql.ErrDisabled
	case l.State != nil && !l.State.isSettled():
		return nil, invalid("state", l.State.State, "cannot be imported", "keep the line as it was exported")
	case l.State != nil:
		in.Tenants++
		t := l.State
		return []any{in.line, "tenant", nil, []byte(safetext.Clean(t.Reason)), nil, t.Name, string(t.State), safetext.Clean(t.Actor)}, tenancy.CheckName(t.Name)
	case l.End != nil && l.End.Counts != in.Counts:
		return nil, fmt.Errorf("end counts %s, but the file has %s: copy the file again; if you changed it on purpose, remove its first and last line",
			l.End.describe(), in.describe())
	case l.End != nil:
		in.ended, in.releases = true, l.End.Releases
	case l.Keyring != nil && len(l.Keyring.Wrapped) == 0, l.Key != nil && len(l.Key.Wrapped) == 0:
		return nil, missing("wrapped", "keep the line as it was exported")
	case l.Keyring != nil:
		in.keyring = *l.Keyring
	case l.Key != nil:
		in.Keys++
		return []any{in.line, "key", l.Key.Subject, l.Key.Wrapped}, personal.CheckSubject(l.Key.Subject)
	case l.Erasure != nil:
		return in.addErasure(*l.Erasure)
	default:
		return in.addEvent(l.event)
	}
	return nil, nil
}

func (in *input) addErasure(r erasure.Request) (row []any, _ error) {
	in.Erasures++
	if r.Tenant == "" && in.into != "" {
		r.Tenant, r.Stream = in.into, tenancy.Key(in.into, r.Stream)
	}
	switch {
	case strings.TrimSpace(r.Actor) == "" || strings.TrimSpace(r.Reason) == "":
		return nil, missing("the erasure's actor or reason", "keep the line as it was exported")
	case in.hasTenants != (r.Tenant != ""), r.Tenant != cmp.Or(in.into, r.Tenant):
		return nil, invalid("the erasure's tenant", r.Tenant, "does not fit", "give a tenant only if the store has tenants, and the same one as --tenant")
	}
	request, err := json.Marshal(r)
	if r.Stream != "" {
		_, invalid := eventstore.ParseStreamID(r.Stream)
		return []any{in.line, "deletion", nil, request, r.Stream, r.Tenant}, cmp.Or(err, invalid)
	}
	subject := tenancy.Prefix(r.Tenant, r.Subject)
	return []any{in.line, "erasure", subject, request, nil, r.Tenant}, cmp.Or(err, personal.CheckSubject(r.Subject), personal.CheckSubject(subject))
}

func (in *input) addEvent(e event) (row []any, _ error) {
	in.exported = in.exported || e.Position > 0
	data, err := e.validate(in.isExport)
	if err == nil {
		err = in.assign(&e, data)
	}
	if err == nil && in.into != "" {
		_, err = e.validate(in.isExport) // the tenant makes names longer
	}
	if in.Events++; err != nil || in.into != "" && e.Type == control.TombstoneType { // a tombstone names the streams of its own store
		return nil, err
	}
	if ring, sealed := personal.SealedBy(data, e.ID); sealed {
		if in.sealedBy = cmp.Or(in.sealedBy, ring); ring != in.sealedBy {
			return nil, invalid("keyring", ring, "of the payload differs from that of earlier lines", "import the exports of different stores separately")
		}
	}
	var cleartext []string
	if fields := in.tagged[e.Type]; fields != nil {
		if len(data) > maxInspected && !in.isExport {
			return nil, invalid("type", e.Type, "has personal fields, and the payload is too large to search for their values", "import the event with App.Import")
		}
		values, _ := personal.FindCleartext(data, fields)
		_, id, _ := strings.Cut(e.Stream, "-")
		tenant := tenancy.Of(&eventstore.EventData{Flags: eventstore.Flags(e.Flags), Metadata: eventstore.Metadata{Tenant: e.Tenant}})
		for _, v := range values {
			cleartext = append(cleartext, tenancy.Prefix(tenant, safetext.Clean(cmp.Or(v.Subject(), tenancy.Trim(tenant, id)))))
		}
	}
	headers, err := protocol.EncodeHeaders(e.Headers)
	return []any{
		in.line, "event", nil, data, e.Stream, e.Tenant, e.Type, e.Actor, pgtype.Int8{Int64: e.Version, Valid: e.Version > 0}, pgtype.UUID{Bytes: e.ID, Valid: e.ID != uuid.Nil},
		pgtype.Timestamptz{Time: e.RecordedAt, Valid: !e.RecordedAt.IsZero()}, e.SchemaVersion, e.Flags, e.PartitionKey, e.ContentType,
		e.CorrelationID, e.CausationID, pgsql.NotNull(headers), personal.Subjects(data), cleartext, e.Closes, e.StartsPeriod, e.Imported,
	}, err
}
