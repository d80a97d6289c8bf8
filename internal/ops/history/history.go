// Package history implements App.ExportHistory, which keeps a directory of gzipped JSON Lines equal to the log.
//
// Each data file covers a fixed span of positions, and is replaced as a whole. The manifest records what each was made
// from. That record is read before the events and saved after the file, so it is never newer than the file. An
// interrupted run therefore only leaves work to repeat.
package history

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ops/transfer"
	"github.com/daybook-go/daybook/internal/projection/eventtable"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/pgstore"
)

const (
	// span is the number of positions in a data file. It is part of the format.
	span         = 50_000
	pageEvents   = 500
	pollInterval = 20 * time.Millisecond
	// progressInterval is the time between lines of progress, and between saves of the manifest.
	progressInterval = 2 * time.Second
)

// Export describes the history files of one store.
type Export struct {
	Store   *pgstore.Store
	Pool    *pgxpool.Pool
	Schema  string
	Logger  *slog.Logger
	Sources []eventtable.Source
	Dir     string
	Version int
}

// CheckArguments returns an [*eventstore.InvalidError] for an unusable directory name or version, and for any tenant.
func CheckArguments(dir string, version int, tenant string) error {
	switch {
	case dir == "":
		return &eventstore.InvalidError{Field: "dir", Reason: "is empty", Remedy: "name a directory for the files"}
	case urlPattern.MatchString(dir):
		return &eventstore.InvalidError{Field: "dir", Value: urlPattern.FindString(dir), Reason: "starts a URL", Remedy: "name a local directory, and copy it with a tool such as rclone"}
	case version < 1:
		return &eventstore.InvalidError{Field: "version", Value: strconv.Itoa(version), Reason: "is not positive", Remedy: "start with 1"}
	case tenant != "": // the caller might hand the files to that tenant
		return &eventstore.InvalidError{
			Field: "tenant", Value: tenant, Reason: "is in the context, but the files cover all tenants",
			Remedy: `pass daybook.WithTenant(ctx, ""), and select rows by the column tenant`,
		}
	}
	return nil
}

// run is the state of one call of [Export.Run].
type run struct {
	Export
	lines    *eventtable.Lines
	manifest *manifest
	end      int64 // the position of the last event to write
	written  int   // data files
	events   int
	loggedAt time.Time
}

// Run brings the directory up to date, and returns the number of data files that it has written, also after an error.
func (x Export) Run(ctx context.Context) (written int, err error) {
	x.Logger = x.Logger.With("dir", x.Dir)
	r := &run{Export: x}
	if r.lines, err = eventtable.NewLines(x.Sources); err != nil {
		return 0, err
	}
	if _, err := r.open(ctx); err != nil { // a refused directory must not even get a lock file
		return 0, err
	}
	held, err := lock(ctx, x.Dir, x.Logger)
	if err != nil {
		return 0, err
	}
	defer held.Close()
	spans, err := r.prepare(ctx)
	if err != nil {
		return 0, err
	}
	earlier := r.manifest.checkedSamples()
	err = r.update(ctx, spans)
	r.manifest.Complete = err == nil
	if err := cmp.Or(err, r.manifest.save(x.Dir)); err != nil { // a failed run keeps its progress too
		return r.written, err
	}
	r.warnOfOmissions()
	if err := r.read(ctx, func(log eventlog.Reader) error { return r.warnOfChanges(ctx, log, earlier) }); err != nil {
		return r.written, err
	}
	r.Logger.Info("history files are up to date", "position", r.end, "files_written", r.written, "events_written", r.events)
	return r.written, nil
}

func (r *run) log() eventlog.Reader {
	return eventlog.Reader{DB: pgsql.Maintenance(r.Pool), Schema: r.Schema}
}

// open reads the manifest, and refuses a directory that this program must not write. It changes no file.
func (r *run) open(ctx context.Context) (server string, _ error) {
	epoch, server, err := r.log().Lineage(ctx)
	if err != nil {
		return "", err
	}
	if r.manifest, err = inspect(r.Dir); err != nil {
		return "", err
	}
	return server, r.manifest.adopt(epoch, r.Version, r.lines.Forms())
}

// prepare repairs what earlier runs have left, and returns what each data file should be made from. It needs the lock.
func (r *run) prepare(ctx context.Context) (spans map[int64]eventlog.Span, _ error) {
	server, err := r.open(ctx)
	if err != nil {
		return nil, err
	}
	if err := tidy(r.Dir, r.manifest); err != nil {
		return nil, err
	}
	if err := r.awaitEnd(ctx); err != nil {
		return nil, err
	}
	err = r.read(ctx, func(log eventlog.Reader) (err error) {
		spans, err = log.Spans(ctx, span, r.end)
		return err
	})
	if err != nil {
		return nil, err
	}
	if r.manifest.Server != server {
		if err := r.recount(ctx); err != nil {
			return nil, err
		}
		r.manifest.Server = server
	}
	// The manifest claims the directory and shuts out older versions before any data file changes.
	return spans, r.manifest.save(r.Dir)
}

// read calls f in a transaction, which keeps the table partitions attached until f has checked them.
func (r *run) read(ctx context.Context, f func(eventlog.Reader) error) error {
	snapshot := pgsql.SnapshotTxOf(pgsql.Tables(r.Schema, "events", "deleted_events")...)
	return pgx.BeginTxFunc(ctx, r.Pool, snapshot, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, "SELECT "+pgsql.IndexOrderSQL+", "+pgsql.CustomPlansSQL); err != nil {
			return err
		}
		return f(eventlog.Reader{DB: tx, Schema: r.Schema})
	})
}

// awaitEnd finds the last committed event, and waits until no event can appear before it.
func (r *run) awaitEnd(ctx context.Context) error {
	if err := r.log().DB.QueryRow(ctx, pgsql.Expand("SELECT "+eventlog.EndSQL, r.Schema)).Scan(&r.end); err != nil {
		return err
	}
	return transfer.Database{Pool: r.Pool, Schema: r.Schema, Store: r.Store}.AwaitReadable(ctx, r.end)
}

// recount outdates the files that have lost events in a failover or restore. Commits are not in the order of their
// positions, so a file's last event may have survived an earlier one.
func (r *run) recount(ctx context.Context) error {
	for after, f := range r.manifest.Files {
		_, count, err := r.log().Step(ctx, after, f.Last, span)
		if err != nil {
			return err
		}
		if count != f.Events {
			r.manifest.outdate(after)
		}
		r.progress("checking history files after a failover or restore", after)
	}
	return nil
}

// update writes the data files that differ from spans. A file whose events are gone is emptied and not removed, so that
// it overwrites its copies. The first file always exists, because readers fail if their pattern matches nothing.
func (r *run) update(ctx context.Context, spans map[int64]eventlog.Span) error {
	all := slices.AppendSeq([]int64{0}, maps.Keys(spans))
	all = slices.AppendSeq(all, maps.Keys(r.manifest.Files))
	slices.Sort(all)
	savedAt := time.Now()
	for _, after := range slices.Compact(all) {
		if f := r.manifest.Files[after]; f.isWritten() && f.span() == spans[after] {
			continue
		}
		r.manifest.Complete = false
		err := r.read(ctx, func(log eventlog.Reader) error { return r.write(ctx, log, after, spans[after]) })
		if err != nil {
			return fmt.Errorf("write %s, where the next run continues: %w", dataName(after), err)
		}
		if time.Since(savedAt) < progressInterval {
			continue
		}
		if err := r.manifest.save(r.Dir); err != nil {
			return err
		}
		savedAt = time.Now()
	}
	return nil
}

// write replaces one data file. If its span has only gained events, it renders only those.
func (r *run) write(ctx context.Context, log eventlog.Reader, after int64, want eventlog.Span) error {
	path := filepath.Join(r.Dir, dataName(after))
	f := r.manifest.Files[after]
	mark, err := log.MarkAt(ctx, f.Last)
	if err != nil {
		return err
	}
	if f.Mark != mark || f.Deleted != want.Deleted || f.Last > want.Last || !f.matches(path) {
		f = file{}
	}
	f.Omitted = slices.Clone(f.Omitted) // the manifest keeps its counts if the write fails
	err = replace(path, func(w io.Writer) error {
		z, err := newArchive(w, path, f.Bytes)
		if err != nil {
			return err
		}
		if err := r.render(ctx, log, eventlog.Query{After: max(after, f.Last), Through: want.Last, Limit: pageEvents}, z, &f); err != nil {
			return err
		}
		f.Bytes, f.CRC32, err = z.finish()
		return err
	})
	if err != nil {
		return err
	}
	f.Last = want.Last
	f.Mark = want.Mark
	f.Deleted = want.Deleted
	r.manifest.Files[after] = f
	r.written++
	return nil
}

// render writes the lines of q's events to w, and counts them in f.
func (r *run) render(ctx context.Context, log eventlog.Reader, q eventlog.Query, w io.Writer, f *file) error {
	var lines []byte
	for page, err := range log.Stream(ctx, q) {
		if err := cmp.Or(ctx.Err(), err); err != nil {
			return err
		}
		for i := range page.Events {
			e := &page.Events[i]
			var omitted string
			if lines, omitted, err = r.lines.Append(lines[:0], e); err != nil {
				return err
			}
			if _, err := w.Write(lines); err != nil {
				return err
			}
			if omitted != "" {
				f.Omitted = addOmission(f.Omitted, omission{Type: e.Type, Reason: omitted, First: e.Position.Ordinal(), Events: 1})
			} else {
				f.Samples = addSample(f.Samples, e, lines)
			}
			f.Longest = max(f.Longest, len(lines))
		}
		f.Events += len(page.Events)
		r.events += len(page.Events)
		clear(page.Events) // a shorter page would keep the payloads at the end of this one alive
		r.progress("writing history files", page.Through.Ordinal())
	}
	return nil
}

func (r *run) progress(message string, position int64) {
	if time.Since(r.loggedAt) >= progressInterval {
		r.loggedAt = time.Now()
		r.Logger.Info(message, "position", position, "end", r.end, "files_written", r.written, "events_written", r.events)
	}
}

// warnOfOmissions reports the missing payloads of all files. It has no error texts, because those can quote a payload.
func (r *run) warnOfOmissions() {
	var all []omission
	for _, after := range slices.Sorted(maps.Keys(r.manifest.Files)) {
		for _, o := range r.manifest.Files[after].Omitted {
			all = addOmission(all, o)
		}
	}
	for _, o := range all {
		remedy := "correct the event's type, tags or upcasters, and raise the version; App.Rehearse shows why an event is unreadable"
		if r.manifest.Forms[o.Type] == "" {
			remedy = "register the event's aggregate, or pass its catalog to ExportHistory"
		}
		r.Logger.Warn("history files: events have no payload; the column omitted marks them",
			"type", o.Type, "reason", o.Reason, "events", o.Events, "first_position", o.First, "remedy", remedy)
	}
}
