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
	"iter"
	"os"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/ops/erasing"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// ExportResult describes a complete export.
type ExportResult struct {
	Counts
	Position int64 `json:"position"` // of the last event
	Resumed  int64 `json:"resumed"`  // the events that an earlier run had written
	// Discarded counts the exported events that the projections in DiscardedBy leave out. The file does not record that.
	Discarded   int64    `json:"discarded,omitempty"`
	DiscardedBy []string `json:"discarded_by,omitempty"`
}

// Export writes the log to w, followed by the wrapped keys and the erasures. It includes every event that was committed
// before the call.
func (d Database) Export(ctx context.Context, w io.Writer) (ExportResult, error) {
	return d.export(ctx, w, ExportResult{})
}

// ExportFile is [Database.Export] to a new file. It writes to path + ".partial" and renames that file at the end. If the
// partial file exists, ExportFile continues after its last whole event.
func (d Database) ExportFile(ctx context.Context, path string) (ExportResult, error) {
	if err := requireAbsent(path); err != nil {
		return ExportResult{}, err
	}
	f, err := os.OpenFile(path+".partial", os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return ExportResult{}, err
	}
	defer f.Close()
	result, err := d.resume(ctx, f)
	if err != nil {
		return result, fmt.Errorf("resume %s: %w", f.Name(), err)
	}
	if result, err = d.export(ctx, f, result); err != nil {
		return result, fmt.Errorf("%w\nthe same command resumes from %s", err, f.Name())
	}
	if err := cmp.Or(f.Sync(), f.Close(), requireAbsent(path)); err != nil {
		return result, err
	}
	return result, os.Rename(f.Name(), path)
}

func requireAbsent(path string) error {
	if _, err := os.Lstat(path); err == nil {
		return fmt.Errorf("file %q exists, and an export never overwrites: remove it, or choose another name", path)
	}
	return nil
}

// resume truncates a partial file after its last whole event, and returns the progress up to there. It always drops the
// keys, because a subject may have been forgotten since they were written.
func (d Database) resume(ctx context.Context, f *os.File) (result ExportResult, _ error) {
	errForeign := errors.New("it is not from this store's history, or another release wrote it: remove it, or choose another name")
	head, err := d.header(ctx)
	if err != nil {
		return result, err
	}
	want, _ := json.Marshal(head) // cannot fail
	r := bufio.NewReader(f)
	first, _ := r.ReadSlice('\n') // a read error recurs below
	if !bytes.HasPrefix(append(want, '\n'), first) {
		return result, errForeign
	}
	var last event
	var size int64
	for offset := int64(len(first)); ctx.Err() == nil; {
		line, err := r.ReadBytes('\n')
		if err != nil && err != io.EOF {
			return result, err
		}
		var e event
		if err != nil || json.Unmarshal(line, &e) != nil || e.Position <= last.Position {
			break
		}
		offset += int64(len(line))
		last, size = e, offset
		result.Events++
	}
	// A failover can lose events without changing the epoch.
	var found bool
	err = d.Pool.QueryRow(ctx, d.sql(`SELECT (`+eventlog.AtSQL("e.id", "$1")+` = $2) IS TRUE`), last.Position, last.ID.String()).Scan(&found)
	if err != nil || !found && size > 0 {
		return result, cmp.Or(err, errForeign)
	}
	result.Position, result.Resumed = last.Position, result.Events
	_, err = f.Seek(size, io.SeekStart)
	return result, cmp.Or(err, f.Truncate(size), f.Chmod(0o600))
}

func (d Database) header(ctx context.Context) (record, error) {
	hasTenants, _, err := d.tenants().Mode(ctx)
	return record{Header: &header{Format: formatVersion, Epoch: d.Store.Epoch(), Lifecycle: true, Tenants: hasTenants, Tenant: d.Tenant}}, err
}

// events yields the events to export that follow a position.
func (d Database) events(ctx context.Context, after, end int64) iter.Seq2[eventstore.RecordedEvent, error] {
	if d.Tenant == "" {
		return d.Store.ReadAll(tenancy.All(ctx), eventstore.PositionAt(after), eventstore.Filter{})
	}
	return d.log().OfTenant(ctx, d.Tenant, after, end)
}

func (d Database) log() eventlog.Reader {
	return eventlog.Reader{DB: pgsql.Maintenance(d.Pool), Schema: d.Schema}
}

// export writes everything that follows the events that result already counts.
func (d Database) export(ctx context.Context, w io.Writer, result ExportResult) (ExportResult, error) {
	head, headErr := d.header(ctx)
	tenants, tenantsErr := d.exportedTenants(ctx)
	end, err := d.awaitHistory(ctx)
	if err = cmp.Or(headErr, tenantsErr, err); err != nil {
		return result, err
	}
	out := bufio.NewWriterSize(w, 64<<10) // keeps its first error until Flush
	records := json.NewEncoder(out)
	if result.Events == 0 {
		_ = records.Encode(head)
	}
	for e, err := range d.withStreams(ctx, d.events(ctx, result.Position, end)) {
		if err != nil {
			return result, err
		} else if !d.includes(tenants, tenancy.Of(&e.EventData)) {
			continue
		}
		line, err := encodeEvent(e)
		if err != nil {
			return result, fmt.Errorf("stream %q version %d: %w", e.Stream, e.Version, err)
		}
		if _, err := out.Write(line); err != nil {
			return result, err
		}
		if result.Position, result.Events = e.Position.Ordinal(), result.Events+1; result.Events%1000 == 0 {
			d.Progress("exporting", result.Position, end)
		}
	}
	if err := d.countDiscards(ctx, &result); err != nil {
		return result, fmt.Errorf("count the discarded events: %w", err)
	}
	// Keys are read after the events, so that none is missing. Erasures are read last, so that each missing key has one.
	if result.Keys, err = d.exportKeys(ctx, records, tenants); err != nil {
		return result, fmt.Errorf("export the keys: %w", err)
	}
	for status, err := range erasing.New(d.Pool, d.Schema).All(ctx) {
		if err != nil {
			return result, err
		} else if status.Subject+status.Stream == "" || !d.includes(tenants, status.Tenant) {
			continue
		}
		_ = records.Encode(record{Erasure: &status.Request})
		result.Erasures++
	}
	// The states are read again, because a move or deletion may have removed events meanwhile.
	if tenants, err = d.exportedTenants(ctx); err != nil {
		return result, err
	}
	for _, t := range tenants {
		_ = records.Encode(record{State: &t})
		result.Tenants++
	}
	last := trailer{Counts: result.Counts}
	if err := d.Pool.QueryRow(ctx, d.sql(`SELECT `+shapecheck.ReleasesSQL)).Scan(&last.Releases); err != nil {
		return result, err
	}
	_ = records.Encode(record{End: &last})
	if err := out.Flush(); err != nil {
		return result, err
	}
	d.Progress("exporting", 1, 1)
	return result, nil
}

// countDiscards sets Discarded and DiscardedBy. It looks the events up, because a discard can outlast its event.
func (d Database) countDiscards(ctx context.Context, result *ExportResult) error {
	db := pgsql.Maintenance(d.Pool)
	discards, err := parking.TenantDiscards(ctx, db, d.Schema, d.Tenant)
	if err != nil || len(discards) == 0 {
		return err
	}
	var projections, streams []string
	var versions []int64
	for _, discard := range discards {
		projections = append(projections, fmt.Sprintf("%s v%d", discard.Consumer, discard.Version))
		streams = append(streams, discard.Stream)
		versions = append(versions, discard.StreamVersion)
	}
	return db.QueryRow(ctx, d.sql(`
SELECT count(DISTINCT found.position), array_agg(DISTINCT projection ORDER BY projection)
  FROM unnest($1::text[], $2::text[], $3::bigint[]) d (projection, stream_id, version),
       LATERAL `+eventlog.OfStreamSQL("e.position, e.version", "d.stream_id")+` found
 WHERE found.version = d.version AND found.position <= $4`), projections, streams, versions, result.Position).Scan(&result.Discarded, &result.DiscardedBy)
}

// awaitHistory checks that no event is missing, and waits until all committed events are readable. It returns the
// position of the last one.
func (d Database) awaitHistory(ctx context.Context) (end int64, err error) {
	if err := eventlog.RequireHistory(ctx, pgsql.Maintenance(d.Pool), d.Schema, 0, eventlog.Unbounded); err != nil {
		return 0, err
	}
	if d.Tenant == "" {
		end, _, err = d.log().Count(ctx)
	} else {
		end, _, err = d.log().CountTenant(ctx, d.Tenant)
	}
	if err != nil {
		return 0, err
	}
	return end, d.AwaitReadable(ctx, end)
}

// exportKeys writes the root keyset and the subjects' keys from one snapshot, so that a rotation cannot separate them.
func (d Database) exportKeys(ctx context.Context, records *json.Encoder, tenants []tenantState) (count int64, err error) {
	snapshot := pgsql.SnapshotTxOf(pgsql.Tables(d.Schema, "keyring", "subject_keys")...)
	err = pgx.BeginTxFunc(ctx, d.Pool, snapshot, func(tx pgx.Tx) error {
		table := keyring.Table{DB: tx, Schema: d.Schema}
		ring, root, err := table.Root(ctx)
		if err != nil || root == nil {
			return err
		}
		_ = records.Encode(record{Keyring: &wrappedRoot{ring.ID, root}})
		for after := d.Tenant; ; {
			page, err := table.Page(ctx, after, pageSize)
			if err != nil || len(page.Subjects) == 0 {
				return err
			}
			for i, subject := range page.Subjects {
				tenant, _, _ := tenancy.Split(subject)
				if after = subject; d.includes(tenants, tenant) {
					_ = records.Encode(record{Key: &wrappedKey{subject, page.Wrapped[i]}})
					count++
				} else if d.Tenant != "" && subject > tenancy.Prefix(d.Tenant, "") {
					return nil
				}
			}
		}
	})
	return count, err
}
