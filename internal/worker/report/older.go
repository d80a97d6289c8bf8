package report

import (
	"context"
	"time"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// Older describes the processes of the releases that do not read the table queued_commands.
type Older struct {
	// Recent is set if such a process is alive, or has ended recently.
	Recent bool
	// Dispatching is set if one is alive and has a dispatcher.
	Dispatching bool
}

// ReadOlder returns what the reports say. A process is recent until the given time after its end.
func ReadOlder(ctx context.Context, db pgsql.DB, schema string, recent time.Duration) (o Older, err error) {
	err = db.QueryRow(ctx, pgsql.Expand(olderSQL, schema), recent.Seconds()).Scan(&o.Recent, &o.Dispatching)
	return o, err
}

const olderSQL = `
SELECT count(*) > 0,
       count(*) FILTER (WHERE CASE WHEN expires_at > clock_timestamp() THEN workers @? '$[*] ? (@.kind == "consumer" && @.name == "commands")' END) > 0
  FROM {schema}.processes WHERE NOT knows_queue AND expires_at > clock_timestamp() - make_interval(secs => $1)`
