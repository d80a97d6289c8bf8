package appendsql

import (
	"regexp"
	"strconv"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/eventstore"
)

// Every append stores the ID of its last event in streams.last_event_id, and checks the event that it follows against that
// column. Earlier releases did not always set the column, so a mismatch is decided by is_event, which reads the log.

// followsSQL is that check in an update of one stream. For its parameters, see [numberParameters].
const followsSQL = `($followed::uuid IS NULL OR last_event_id = $followed::uuid
          OR {schema}.is_event(stream_id, version, $followed::uuid, $position::bigint))`

// Followed returns the ID of the event that w must follow, which is not valid if w has no such condition.
func Followed(w eventstore.Write) pgtype.UUID {
	return pgtype.UUID{Bytes: w.Follows.ID, Valid: w.Follows.ID != uuid.Nil}
}

var numberedParameter = regexp.MustCompile(`\$\d+`)

// numberParameters gives $followed, $position and $last the next numbers after the other parameters of a statement, in
// that order. The variants of a statement differ in these numbers.
func numberParameters(sql string) string {
	highest := 0
	for _, parameter := range numberedParameter.FindAllString(sql, -1) {
		n, _ := strconv.Atoi(parameter[1:]) // it has only digits
		highest = max(highest, n)
	}
	for i, name := range []string{"$followed", "$position", "$last"} {
		sql = strings.ReplaceAll(sql, name, "$"+strconv.Itoa(highest+i+1))
	}
	return sql
}
