// Command fleet is the sharded App of the upgrade test, which builds it against each release since b12a9cb and the
// working tree. It may use only the API of b12a9cb. DAYBOOK_DATABASE_URL and FLEET_WEST_URL name the databases of its two
// shards.
//
//	fleet migrate  install or upgrade both shards, and add a tenant to each
//	fleet begin    close a stream and delete another, and exit while a function step of each tenant is running
//	fleet delete   start another deletion, without workers
//	fleet finish   finish that work, move a tenant, and print the results
//	fleet move     book for both tenants, and exit in the middle of a move
//	fleet serve    book each amount from standard input for both tenants, and print a tenant's revenue
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/projection"
)

var tenants = []string{"acme", "globex"}

const depot = "harbour"

type fleet struct {
	subcommand string
	east       *pgxpool.Pool
	shards     *daybook.Shards
	rentals    map[*daybook.App]*aggregate.Repository[int, any]
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	east := must(pgxpool.New(ctx, os.Getenv("DAYBOOK_DATABASE_URL")))
	defer east.Close()
	west := must(pgxpool.New(ctx, os.Getenv("FLEET_WEST_URL")))
	defer west.Close()
	f := &fleet{subcommand: os.Args[1], east: east, rentals: map[*daybook.App]*aggregate.Repository[int, any]{}}
	cfg := daybook.Config{Lease: 2 * time.Second, MaxConns: 8, Accept: []string{"deletion-unchecked:saga-pickup"}}
	cfg.Accept = append(cfg.Accept, "tenant-sql-converted")
	f.shards = daybook.NewShards(map[string]*pgxpool.Pool{"east": east, "west": west}, cfg, f.register)
	defer f.shards.Close()
	check(f.shards.Migrate(ctx))
	switch f.subcommand {
	case "migrate":
		must(east.Exec(ctx, "CREATE TABLE IF NOT EXISTS public.calls (tenant text, rental text, step text, key text, receipt text, subcommand text)"))
		check(errors.Join(f.shards.Add(ctx, "acme", "east"), f.shards.Add(ctx, "globex", "west")))
	case "begin":
		check(f.shards.Run(ctx, f.begin))
	case "delete":
		f.startDeletion(ctx)
	case "finish":
		check(f.shards.Run(ctx, f.finish))
	case "move":
		check(f.shards.Run(ctx, f.crashInMove))
	case "serve":
		check(f.shards.Run(ctx, f.serve))
	}
}

// begin gives both tenants the same IDs, tags and unique values. The amounts of globex are twice those of acme.
func (f *fleet) begin(ctx context.Context) error {
	for i, tenant := range tenants {
		ctx := daybook.WithTenant(ctx, tenant)
		for id, cents := range map[string]int64{"closed": 1, "deleted": 10, "deleting": 100} {
			must(f.shards.Send(ctx, id, book{id, depot, cents * int64(i+1)}))
		}
		must(f.shards.Send(ctx, "closed", giveBack{}))
	}
	check(f.shards.WaitIdle(ctx))
	for _, tenant := range tenants {
		ctx := daybook.WithTenant(ctx, tenant)
		must(f.app(ctx).DeleteStream(ctx, rentalType.Stream("deleted"), "test", "before the upgrade"))
		f.bookSlow(ctx, tenant)
	}
	const running = "SELECT count(DISTINCT tenant) = 2 FROM public.calls WHERE rental = 'slow' AND step = 'unlock'"
	for poll := time.Tick(20 * time.Millisecond); !query[bool](ctx, f.east, running)[0]; {
		<-poll
	}
	os.Exit(0)
	return nil
}

// bookSlow books the rental "slow" with an idempotency key, and reports whether that was a duplicate.
func (f *fleet) bookSlow(ctx context.Context, tenant string) bool {
	cents := 1000 * int64(slices.Index(tenants, tenant)+1)
	return must(f.shards.Send(ctx, "slow", book{"slow", depot, cents}, bus.WithKey("slow"))).Repeated
}

func (f *fleet) startDeletion(ctx context.Context) {
	for _, tenant := range tenants {
		ctx := daybook.WithTenant(ctx, tenant)
		stream := rentalType.Stream("deleting").InTenant(tenant)
		check(f.app(ctx).Erasures().Start(ctx, erasure.Request{Tenant: tenant, Stream: stream.String(), Actor: "test", Reason: "during the upgrade"}))
	}
}

func (f *fleet) finish(ctx context.Context) error {
	for _, tenant := range tenants {
		ctx := daybook.WithTenant(ctx, tenant)
		must(f.app(ctx).DeleteStream(ctx, rentalType.Stream("deleting"), "test", "again"))
	}
	check(f.shards.WaitIdle(ctx))
	for _, line := range query[string](ctx, f.east, `
SELECT format('%s %s: %s key, called by %s, given %L', tenant, step, count(DISTINCT key), array_agg(DISTINCT subcommand), min(receipt))
  FROM public.calls WHERE rental = 'slow' GROUP BY tenant, step ORDER BY tenant, step`) {
		fmt.Println(line)
	}
	for _, tenant := range tenants {
		f.report(daybook.WithTenant(ctx, tenant), tenant, "deleted")
	}
	check(f.shards.WaitIdle(ctx))
	check(f.shards.Move(ctx, "globex", "east"))
	f.report(daybook.WithTenant(ctx, "globex"), "globex", "deleting")
	return nil
}

// crashInMove exits when the target's view gets the first event that the move has copied.
func (f *fleet) crashInMove(ctx context.Context) error {
	for i, tenant := range tenants {
		f.book(daybook.WithTenant(ctx, tenant), "moving", "moving", int64(i+1))
	}
	check(f.shards.WaitIdle(ctx))
	exitInFold.Store(true)
	return errors.Join(f.shards.Move(ctx, "globex", "east"), errors.New("the move has ended before the crash"))
}

// report prints what a tenant's streams, tags, keys and view hold. It books the plate of a deleted rental.
func (f *fleet) report(ctx context.Context, tenant, freePlate string) {
	app := f.app(ctx)
	_, closed := app.Send(ctx, "closed", giveBack{})
	_, deleted := f.rentals[app].Load(ctx, "deleted")
	_, deleting := f.rentals[app].Load(ctx, "deleting")
	_, taken := app.Send(ctx, "second", book{"slow", depot, 1})
	fmt.Println(tenant, "on", app.Shard(), "closed:", errors.Is(closed, eventstore.ErrStreamClosed),
		"deleted:", errors.Is(deleted, eventstore.ErrStreamDeleted), errors.Is(deleting, eventstore.ErrStreamDeleted),
		"taken:", errors.Is(taken, eventstore.ErrTaken), "repeated:", f.bookSlow(ctx, tenant))

	inView := f.book(ctx, "after-"+freePlate, freePlate, 10_000)
	var tagged int64
	must(aggregate.Transact(ctx, app.Store(), func(w *aggregate.Work) (err error) {
		tagged, err = depotTotal.Read(w, depot)
		return err
	}))
	fmt.Println(tenant, "revenue:", inView, "tagged:", tagged)
}

func (f *fleet) serve(ctx context.Context) error {
	for lines, n := bufio.NewScanner(os.Stdin), 0; lines.Scan(); n++ {
		id := fmt.Sprint(os.Getpid(), ".", n)
		cents := must(strconv.ParseInt(lines.Text(), 10, 64))
		acme := f.book(daybook.WithTenant(ctx, "acme"), id, id, cents)
		globex := f.book(daybook.WithTenant(ctx, "globex"), id, id, 2*cents)
		if globex != 2*acme {
			return fmt.Errorf("globex has the revenue %d, want twice %d", globex, acme)
		}
		fmt.Println(acme)
	}
	return nil
}

// book books a rental for the context's tenant, and returns the revenue that includes it.
func (f *fleet) book(ctx context.Context, id, plate string, cents int64) int64 {
	app, pool, err := f.shards.For(ctx)
	check(err)
	token := must(app.Send(ctx, id, book{plate, depot, cents})).Token
	return must(revenue.Get(ctx, pool, depot, projection.AtLeast(token), projection.Within(time.Minute)))
}

func (f *fleet) app(ctx context.Context) *daybook.App {
	app, _, err := f.shards.For(ctx)
	check(err)
	return app
}

func query[T any](ctx context.Context, pool *pgxpool.Pool, sql string) []T {
	return must(pgx.CollectRows(must(pool.Query(ctx, sql)), pgx.RowTo[T]))
}

// check panics, so that the test's output shows the failing line.
func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
