package deployments

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
)

type (
	event     interface{ change() int64 }
	opened    struct{ Owner string }
	deposited struct{ Cents int64 }
	withdrawn struct{ Cents int64 }
)

func (opened) change() int64      { return 0 }
func (e deposited) change() int64 { return e.Cents }
func (e withdrawn) change() int64 { return -e.Cents }

var (
	events = eventstore.NewCatalog(
		eventstore.TypeOf[opened]("account.opened"),
		eventstore.TypeOf[deposited]("account.deposited"),
		eventstore.TypeOf[withdrawn]("account.withdrawn"),
	)
	account = aggregate.Define("account", func(balance int64, e event) int64 { return balance + e.change() }, events)
	// owned is the same aggregate with the state of the shape State.
	owned = aggregate.Define("account", profile.evolve, events)
)

// history is a log in which the accounts take turns. Account n is opened, and then alternately receives n + 1 cents and
// pays one.
type history struct {
	Accounts int
	Length   int // the events of each account, an even number
	Tenants  int // 0 for a store without tenants
}

func (h history) size() int { return h.Accounts * h.Length }

// centsSQL returns the expression for the final balance of the account in the column key.
func (h history) centsSQL() string { return fmt.Sprintf("(key::bigint * %d + 1)", h.Length/2) }

func owner(n int) string { return fmt.Sprintf("Given%d Family%d", n%500, n%5003) }

// ownerSQL is [owner] for the account in the column key.
const ownerSQL = "format('Given%s Family%s', key::int % 500, key::int % 5003)"

// historySQL writes $1 streams of $2 events with the content type $3, in $4 hash partitions. $5 has the payload of a
// withdrawal, and $6 and $7 those of each account's opening and deposits. $8 is the number of tenants, and $9 their flag.
const historySQL = `
WITH accounts AS MATERIALIZED (
  SELECT n, opening, deposit, coalesce(tenant, '') AS tenant, stream_id, daybook.partition_of(stream_id, $4) AS partition
    FROM unnest($6::bytea[], $7::bytea[]) WITH ORDINALITY a (opening, deposit, n),
         LATERAL (SELECT 't' || n % nullif($8::int, 0) AS tenant) t,
         LATERAL (SELECT 'account-' || coalesce(tenant || '/', '') || n AS stream_id) s),
heads AS (INSERT INTO daybook.streams (stream_id, version, partition) SELECT stream_id, $2::int, partition FROM accounts)
INSERT INTO daybook.events (position, version, id, partition, stream_id, tenant, flags, type, content_type, correlation_id, causation_id, data)
SELECT position, v, id, partition, stream_id, tenant, CASE tenant WHEN '' THEN 0 ELSE $9::int END,
       CASE WHEN v = 1 THEN 'account.opened' WHEN v % 2 = 0 THEN 'account.deposited' ELSE 'account.withdrawn' END, $3, id, id,
       CASE WHEN v = 1 THEN opening WHEN v % 2 = 0 THEN deposit ELSE $5::bytea END
  FROM generate_series(1, $2::int) v, accounts,
       LATERAL (SELECT (v - 1) * $1::int + n AS position) p,
       LATERAL (SELECT lpad(to_hex(position), 32, '0')::uuid AS id) i
 ORDER BY position`

// fill writes the history into an empty store.
func (h history) fill(ctx context.Context, pool *pgxpool.Pool) error {
	withdrawal, err := events.Encode(withdrawn{1})
	if err != nil {
		return err
	}
	var openings, deposits [][]byte
	for n := 1; n <= h.Accounts; n++ {
		opening, openingErr := events.Encode(opened{owner(n)})
		deposit, depositErr := events.Encode(deposited{int64(n + 1)})
		if err := errors.Join(openingErr, depositErr); err != nil {
			return err
		}
		openings, deposits = append(openings, opening.Data), append(deposits, deposit.Data)
	}
	if _, err := pool.Exec(ctx, "SELECT setval('daybook.log_position', $1)", h.size()); err != nil {
		return err
	}
	_, err = pool.Exec(ctx, historySQL, h.Accounts, h.Length, withdrawal.ContentType, eventstore.DefaultPartitions,
		withdrawal.Data, openings, deposits, h.Tenants, int32(eventstore.FlagTenant))
	if err != nil {
		return err
	}
	if _, err := pool.Exec(ctx, "VACUUM ANALYZE daybook.events, daybook.streams"); err != nil {
		return err
	}
	_, err = pool.Exec(ctx, "CHECKPOINT") // otherwise a round would pay for writing the log
	return err
}

func tenant(n int) string { return "t" + strconv.Itoa(n) }
