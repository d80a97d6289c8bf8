package erasure

import (
	"bufio"
	"context"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/input"
	"github.com/daybook-go/daybook/internal/base/safetext"
)

// Export writes the [Request] of every erasure as one line of JSON. Store the list separately from the database's
// backups, because a restore brings back the keys and streams that were destroyed after the backup.
func (e *Erasures) Export(ctx context.Context, w io.Writer) error {
	lines := json.NewEncoder(w)
	for s, err := range e.All(ctx) {
		if err != nil {
			return err
		} else if s.Moved { // a restored store may be the one that serves the tenant
			continue
		}
		if err := lines.Encode(s.Request); err != nil {
			return e.wrapError(err)
		}
	}
	return nil
}

// Import calls [Erasures.Start] for each line of an export, and returns the number of erasures that were new to the
// store. If a line is invalid or the list is empty, it returns an error and changes nothing. It ignores unknown
// fields, and names them in a warning to [slog.Default].
//
// Call it after a restore, before the application starts. A deletion of a stream that the store lacks blocks the stream's
// ID. Unfinished saga instances do not prevent a deletion.
//
// If a tenant is moving, has left, or is unknown to this shard, Import applies the lines of the other tenants, and
// returns their count with an error that names the tenant, and matches [eventstore.ErrTenantMoved].
func (e *Erasures) Import(ctx context.Context, r io.Reader) (added int, err error) {
	notHeld := map[string]bool{}
	err = e.request(ctx, func(tx pgx.Tx) error {
		return readRequests(r, func(request Request) error {
			isNew, err := e.record(ctx, tx, request, true)
			if tenant, ok := errors.AsType[notHeldError](err); ok {
				notHeld[string(tenant)] = true
				return nil
			} else if isNew {
				added++
			}
			return err
		})
	})
	if err != nil {
		return 0, e.wrapError(fmt.Errorf("import: %w", err))
	} else if len(notHeld) > 0 {
		return added, e.wrapError(fmt.Errorf("import: nothing was erased for these tenants, which this store does not serve%.0w: %s\n"+
			"let any move end, and import their lines on the shard that `daybook tenant list` names; if a restore has lost a tenant, add it first\n"+
			"all other lines are imported (%d new): see `daybook erasure list`", eventstore.ErrTenantMoved, strings.Join(slices.Sorted(maps.Keys(notHeld)), ", "), added))
	}
	return added, nil
}

const maxLine = 1 << 20

// readRequests calls each for every request in r. It skips blank lines.
func readRequests(r io.Reader, each func(Request) error) error {
	text := input.NewText(r)
	lines := bufio.NewScanner(text)
	lines.Buffer(nil, maxLine)
	n, empty := 1, true
	var unknown unknownFields
	for ; lines.Scan(); n++ {
		line := strings.TrimSpace(lines.Text())
		if line == "" {
			continue
		}
		empty = false
		if err := text.Check(lines.Bytes()); err != nil {
			return fmt.Errorf("line %d: %w", n, err)
		}
		request, err := parseRequest([]byte(line))
		if err == nil {
			unknown.warn(n, line)
			err = each(request)
		}
		if err != nil {
			return fmt.Errorf("line %d: %w", n, err)
		}
	}
	if err := lines.Err(); err != nil {
		return fmt.Errorf("line %d: %w", n, err)
	} else if empty {
		return errors.New("the list is empty, as after a failed export: go without it only if nothing was ever erased or deleted")
	}
	return nil
}

func parseRequest(line []byte) (Request, error) {
	var parsed struct {
		Request
		At json.RawMessage `json:"requested_at"`
	}
	if err := json.Unmarshal(line, &parsed); err != nil {
		return Request{}, fmt.Errorf("%w: use one JSON object per line, as `daybook erasure export` writes", err)
	}
	if !jsontext.Value(line).IsValid() { // decoding would change or drop a subject
		return Request{}, errors.New("the object has half of a surrogate pair, or a field twice: write one erasure per line, as `daybook erasure export` does")
	}
	var at input.Time
	if parsed.At != nil && json.Unmarshal(parsed.At, &at) != nil {
		return Request{}, fmt.Errorf("requested_at %s is not valid: give %s", safetext.Shorten(string(parsed.At), 100), input.TimeForm)
	}
	parsed.RequestedAt = time.Time(at)
	return parsed.Request, nil
}

// requestFields are the JSON names of the fields of [Request].
var requestFields = []string{"tenant", "subject", "stream", "delete_tenant", "moved", "actor", "reason", "requested_at"}

// maxUnknownFields limits the warnings of one import.
const maxUnknownFields = 20

// unknownFields holds the names of the ignored fields that an import has logged.
type unknownFields []string

// warn logs the unknown fields of a valid line, each name once.
func (u *unknownFields) warn(n int, line string) {
	var fields map[string]json.RawMessage
	_ = json.Unmarshal([]byte(line), &fields) // the line has been decoded before
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		known := slices.ContainsFunc(requestFields, func(field string) bool { return strings.EqualFold(field, name) })
		if !known && !slices.Contains(*u, name) && len(*u) < maxUnknownFields {
			*u = append(*u, name)
			slog.Warn("erasure: import ignores an unknown field", "line", n, "field", safetext.Shorten(name, 100),
				"remedy", "use only the fields "+strings.Join(requestFields, ", "))
		}
	}
}
