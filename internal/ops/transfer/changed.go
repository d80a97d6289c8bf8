package transfer

import (
	"context"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/eventlog"
)

// LeftOutStream is a stream whose events an import leaves out, from Version on.
type LeftOutStream struct {
	Stream  string `json:"stream"`
	Version int64  `json:"version"`
}

const leaveOutRemedy = "to import the other streams, give --leave-out-changed"

// afterTrafficSQL selects the new lines of streams whose last stored event is neither imported nor in the file. A file
// that starts late in a stream, or has no IDs, shows no other sign that the stream has changed.
var afterTrafficSQL = `
SELECT line, '', '', '' FROM planned p JOIN {schema}.events e ON e.stream_id = p.stream_id AND e.version = stored
 WHERE stored > 0 AND number > stored AND e.flags & (1 << 25) = 0 AND NOT ` + eventlog.IsListedSQL("e.position") + `
   AND NOT EXISTS (SELECT FROM lines l WHERE l.id = e.id AND l.stream_id = e.stream_id)`

// leaveOutChanged takes the lines of each changed stream out of the plan, from the first that does not fit the store. A
// stream that the file numbers wrongly stays, so that the checks refuse it.
func (im *importer) leaveOutChanged(ctx context.Context) error {
	queries := []string{afterTrafficSQL}
	for _, c := range changeChecks {
		queries = append(queries, c.query)
	}
	if _, err := im.conn.Exec(ctx, im.sql(`
CREATE TEMP TABLE changed AS
SELECT stream_id, min(line) AS line, min(number) AS number FROM (`+strings.Join(queries, " UNION ALL ")+`) c(line, a, b, c) JOIN planned USING (line) GROUP BY 1;
DELETE FROM changed WHERE stream_id IN (SELECT stream_id FROM planned WHERE version <> number);
ANALYZE changed;
UPDATE numbered n SET resent = false FROM lines l JOIN changed USING (stream_id) WHERE n.line = l.position AND n.resent`)); err != nil {
		return err
	}
	removed, err := im.conn.Exec(ctx, `DELETE FROM numbered n USING lines l JOIN changed c USING (stream_id) WHERE n.line = l.position AND n.line >= c.line`)
	if err != nil {
		return err
	}
	im.result.LeftOutEvents = removed.RowsAffected()
	rows, _ := im.conn.Query(ctx, `SELECT stream_id, number FROM changed ORDER BY line`)
	im.result.LeftOut, err = pgx.CollectRows(rows, pgx.RowToStructByPos[LeftOutStream])
	return err
}

// addLeftOut adds the streams that have changed since the check to the result.
func (im *importer) addLeftOut(left *postgres.ImportLeftOut) {
	for _, s := range left.Streams {
		im.result.LeftOut = append(im.result.LeftOut, LeftOutStream{s.Stream.InTenant(s.Tenant).String(), int64(s.Version)})
	}
	im.result.LeftOutEvents += left.Events
}
