// Command bench measures Daybook against named limits and peers. Each figure is a ratio of two measurements that are
// made alternately on the same server, five times; the median counts. It prints one line for each figure and writes
// figures.json. A bound that is missed is reported as "short".
//
//	go run .                       all groups, except those whose name ends in -long
//	go run . peers                 one group
//	go run . peers/load,app        a list of entries and groups
//	go run . -quick peers/load     one short round; figures.json is not written
//
// figures.json and the tables that show it are saved after each entry, so an interrupted run keeps its results.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"runtime/pprof"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/bench/boundary"
	"github.com/daybook-go/daybook/bench/contest"
	"github.com/daybook-go/daybook/bench/cost"
	"github.com/daybook-go/daybook/bench/deployments"
	"github.com/daybook-go/daybook/bench/ledger"
	"github.com/daybook-go/daybook/bench/moving"
	"github.com/daybook-go/daybook/bench/queue"
	"github.com/daybook-go/daybook/bench/readside"
	"github.com/daybook-go/daybook/bench/recovery"
	"github.com/daybook-go/daybook/bench/service"
	"github.com/daybook-go/daybook/bench/slow"
	"github.com/daybook-go/daybook/bench/tenants"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/checks/figures"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
)

var (
	quick      = flag.Bool("quick", false, "measure one short round and do not write "+reportFile)
	soakLength = flag.Duration("soak-length", 20*time.Minute, "how long soak-long runs")
	cpuProfile = flag.String("cpuprofile", "", "write a CPU profile of this process to `file`")
)

// -quick lowers these.
var (
	// rounds is how often each pair is measured.
	rounds = 5
	// slot is how long one side of a round runs.
	slot = 2 * time.Second
)

// figure is one line of the report.
type figure = figures.Figure

func newFigure(group, name, unit, against string, bound float64, atLeast bool, values []float64) figure {
	m := median(values)
	return figure{
		Group: group, Name: name, Measured: m, Rounds: values, Unit: unit, Bound: bound, AtLeast: atLeast,
		OK: (m >= bound) == atLeast || m == bound, Against: against,
	}
}

func median(values []float64) float64 {
	if len(values) == 0 { // the measurement failed
		return 0
	}
	sorted := slices.Sorted(slices.Values(values))
	return sorted[len(sorted)/2]
}

// group measures related figures on a fresh database. A large group is split into entries named "group/entry".
type group struct {
	name string
	run  func(ctx context.Context, e *env) ([]figure, error)
}

var groups = []group{
	{"ledger/hot", ledgerFigures("ledger", ledger.Hot.Measure)},
	{"ledger/processes", ledgerFigures("ledger", ledger.Processes.Measure)},
	{"ledger/spread", ledgerFigures("ledger", ledger.Spread.Measure)},
	{"contest/apps", contestFigures("", contest.Builds.Apps)},
	{"contest/slowest", contestFigures(" s", contest.Builds.Slowest)},
	{"contest/independent", contestFigures("", contest.Builds.Independent)},
	{"contest/alone", contestFigures("", contest.Builds.Alone)},
	{"choices/inline", ledgerFigures("choices", inlineView.Measure)},
	{"choices/unrelated", ledgerFigures("choices", unrelatedView.Measure)},
	{"choices/map", ledgerFigures("choices", unexportedMap.Measure)},
	{"choices/hook", ledgerFigures("choices", declaredHook.Measure)},
	{"choices/sagas", sagaChoiceFigures},
	{"choices/partitions", ledgerFigures("choices", ledger.Partitions)},
	{"lone/transfer", buildsFigures("lone", ledger.Builds.Transfer)},
	{"lone/read", buildsFigures("lone", ledger.Builds.Read)},
	{"lone/inline", buildsFigures("lone", ledger.Builds.InlineRead)},
	{"lone/rebuild", buildsFigures("lone", ledger.Builds.Rebuild)},
	{"latest/commands", buildsFigures("latest", ledger.Builds.KeptRates)},
	{"latest/rebuild", buildsFigures("latest", ledger.Builds.KeptRebuild)},
	{"latest/kit", singleFigure(kitFigure)},
	{"latest/http", ledgerFigures("latest", shippedLedger)},
	{"latest/middleware", ledgerFigures("latest", routedCommands)},
	{"latest/service", costFigures("latest", cost.KeptRate)},
	{"latest/sagas", latestSagaFigures},
	{"cost/50", costFigures("cost", cost.Fifty.Compare)},
	{"cost/50x2", costFigures("cost", cost.FiftyInTwo.Measure)},
	{"cost/10", costFigures("cost", cost.Ten.Measure)},
	{"cost/10x2", costFigures("cost", cost.TenInTwo.Measure)},
	{"cost/40views", costFigures("cost", cost.FortyViews.Measure)},
	{"cost/1of40", costFigures("cost", cost.OneOfForty.Measure)},
	{"cost/lag", costFigures("cost", cost.Lag)},
	{"cost/age", costFigures("cost", cost.Age)},
	{"cost/apis", costFigures("cost", cost.IdleAPIs)},
	{"cost/standby", costFigures("cost", cost.WithStandby)},
	{"cost/watchers", costFigures("cost", cost.Watchers)},
	{"service/whole", wholeServiceFigures},
	{"service/signups", serviceFigure(service.SignUps, "sign-up rate with a personal field", 0.47)},
	{"service/relay", serviceFigure(service.Relay, "command rate with a relay", 0.5)},
	{"service/relay-lone", serviceFigure(service.LoneRelay, "command rate with a relay, one caller", 0.5)},
	{"app/append", withApp(false, appAppends(rateTarget{1, 0.38}, rateTarget{32, 0.58}, rateTarget{128, 0.85}))},
	{"app/command", withApp(false, appCommands("", rateTarget{1, 0.4}, rateTarget{32, 0.8}, rateTarget{128, 1.2}))},
	{"app/proxy", withApp(true, appCommands(", through the proxy", rateTarget{1, 0.75}, rateTarget{128, 1.3}))},
	{"app/disk", withApp(false, appDiskFigure)},
	{"app/read", withApp(false, appReadFigure)},
	{"app/router", withApp(false, appRouterFigure)},
	{"live/watch", withApp(false, watchFigures)},
	{"live/await", awaitFigures},
	{"live/transaction", withApp(false, transactionFigures)},
	{"boundary/peers", boundaryFigures("boundary", boundary.Peers)},
	{"boundary/command", boundaryFigures("boundary", boundary.Command)},
	{"boundary/growth", boundaryFigures("boundary", boundary.Growth)},
	{"boundary/untagged", boundaryFigures("boundary", boundary.Untagged)},
	{"boundary/hot", boundaryFigures("boundary", boundary.Hot)},
	{"tenants/behind", tenantFigures(tenants.Behind)},
	{"tenants/commands", tenantFigures(tenants.Commands)},
	{"tenants/confined", tenantFigures(tenants.Confined)},
	{"tenants/pages", tenantFigures(tenants.Pages)},
	{"tenants/flood", tenantFigures(tenants.Flood)},
	{"tenants/idle", tenantFigures(tenants.Idle)},
	{"tenants/shards", tenantFigures(tenants.Shards)},
	{"tenants/move", tenantFigures(tenants.Move)},
	{"recovery/crash", crashRecoveryFigures},
	{"recovery/takeover", takeoverFigures},
	{"recovery/backlog", backlogRecoveryFigures},
	{"peers/append", withPeers(peerAppendFigures)},
	{"peers/command", withPeers(peerCommandFigures)},
	{"peers/load", withPeers(peerLoadFigures)},
	{"peers/sagas", sagaPeerFigures(orderSetup{steps: localSteps}, false, latencyAtMost(1.95), idleLatency, rateAtLeast(2), slowStepRate)},
	{"peers/sagas-flush", sagaPeerFigures(orderSetup{steps: localSteps, slowFlush: true}, false, latencyAtMost(1.2))},
	{"peers/sagas-proxy", sagaPeerFigures(orderSetup{steps: localSteps}, true, latencyAtMost(0.5), rateAtLeast(3))},
	{"peers/middleware", sagaPeerFigures(orderSetup{steps: localSteps, middleware: true}, false, rateAtLeast(2))},
	{"peers/burst", sagaBurstFigures(orderSetup{steps: localSteps})},
	{"peers/basket", sagaPeerFigures(orderSetup{steps: basketSteps}, false, rateAtLeast(1.5))},
	{"peers/basket-burst", sagaBurstFigures(orderSetup{steps: basketSteps})},
	{"peers/calls", sagaPeerFigures(orderSetup{steps: functionSteps}, false, latencyAtMost(2.9), rateAtLeast(1.3), slowStepRate)},
	{"peers/calls-proxy", sagaPeerFigures(orderSetup{steps: functionSteps}, true, latencyAtMost(1), rateAtLeast(2))},
	{"peers/children", sagaPeerFigures(orderSetup{steps: functionSteps, sellers: 3}, false, rateAtLeast(1.2))},
	{"peers/definitions", sagaDefinitionFigures},
	{"slow/sagas", slowSagaFigures(2048, 256, 0.95)},
	{"slow/crowd", slowSagaFigures(8192, 4096, 2)},
	{"slow/provider", singleFigure(crowdedProviderFigure)},
	{"slow/commands", slowFeatureFigures(slow.Commands)},
	{"slow/reactor", slowFeatureFigures(slow.Reactor)},
	{"slow/job", slowFeatureFigures(slow.Job)},
	{"slow/mirror", slowFeatureFigures(slow.Mirror)},
	{"slow/relay", slowFeatureFigures(slow.Relay)},
	{"slow/inbox", slowInboxFigures},
	{"children/growth", childGrowthFigures},
	{"queue/rate", queueFigures(queue.Rate)},
	{"queue/slow", queueFigures(queue.SlowRate)},
	{"queue/latency", queueFigures(queue.Latency)},
	{"queue/throttled", queueFigures(queue.Throttled)},
	{"queue/hanging", queueFigures(queue.Hanging)},
	{"queue/transaction", withSecondDatabase(queueTransactionFigures)},
	{"dispatch/keyed", dispatchFigures("1,000 keys", nthKeyed)},
	{"dispatch/unordered", dispatchFigures("unordered", nthUnordered)},
	{"growth/index", indexFigures},
	{"import/bulk", bulkImportFigures},
	{"import/rows", ledgerFigures("import", importedRows)},
	{"import/line", ledgerFigures("import", longLines)},
	{"moving", movingFigures("moving", moving.Rows.Table)},
	{"moving-long", movingFigures("moving-long", moving.Rows.Growth)},
	{"growth/partitions", partitionGrowthFigures},
	{"growth/transaction", openTransactionFigures},
	{"growth/spread", spreadFigures},
	{"growth/boundary", boundaryFigures("growth", boundary.Length)},
	{"growth/state", singleFigure(largeStateFigure)},
	{"growth/jobs", jobGrowthFigures},
	{"growth-long", sizeGrowthFigures},
	{"soak-long", soakFigures},
	{"read", readFigures},
	{"views", viewFigures},
	{"readside/search", readSideFigures(readside.Sizes.Search)},
	{"readside/rare", readSideFigures(readside.Sizes.RareWord)},
	{"readside/tags", readSideFigures(readside.Sizes.Tags)},
	{"readside/marks", ledgerFigures("readside", readside.Marks)},
	{"readside/position", ledgerFigures("readside", readside.AtPosition)},
	{"readside/history", readSideFigures(readside.Sizes.History)},
	{"rebuild/view", withRebuildLog(viewRebuildFigures)},
	{"rebuild/handler", withRebuildLog(handlerReplayFigures)},
	{"rebuild/rehearse", withRebuildLog(rehearsalFigures)},
	{"rebuild/state", stateRebuildFigures},
	{"rebuild/types", typeRebuildFigures},
	{"rebuild/plain", deploymentFigures("rebuild", deployments.Plain.Measure)},
	{"rebuild/index", deploymentFigures("rebuild", deployments.Indexed.Measure)},
	{"rebuild/ten", deploymentFigures("rebuild", deployments.TenViews.Measure)},
	{"rebuild/tenants", deploymentFigures("rebuild", deployments.Tenants.Measure)},
	{"rebuild/list", deploymentFigures("rebuild", deployments.Lists.Measure)},
	{"rebuild/events", deploymentFigures("rebuild", deployments.WholeEvents.Measure)},
	{"rebuild/stateof", deploymentFigures("rebuild", deployments.State.Measure)},
	{"rebuild/first", deploymentFigures("rebuild", deployments.FirstVersion.Measure)},
	{"rebuild/sums", deploymentFigures("rebuild", deployments.SmallSums)},
	{"rebuild/commands", deploymentFigures("rebuild", withRelease(deployments.Commands))},
	{"rebuild/poison", deploymentFigures("rebuild", deployments.Poison)},
	{"rebuild-long", deploymentFigures("rebuild-long", deployments.Growth)},
	{"start-long", deploymentFigures("start-long", withRelease(deployments.Start))},
	{"migrate-long", deploymentFigures("migrate-long", deployments.MigrateNewExecutable)},
	{"window", windowFigures},
	{"fanout", fanoutFigures},
	{"hot", hotFigures},
	{"commands/queues", singleFigure(laneFigure)},
	{"commands/cache", singleFigure(cacheFigure)},
	{"commands/snapshot", singleFigure(snapshotFigure)},
	{"commands/key", singleFigure(keyFigure)},
	{"stream", outboxCost},
	{"mirror/commands", mirrorCommandFigures("command rate with a mirror", false)},
	{"mirror/inline", mirrorCommandFigures("command rate with a mirror of an inline view", true)},
	{"mirror/copy", withRebuildLog(mirrorCopyFigures)},
	{"mirror/growth", mirrorGrowthFigures},
	{"relays/free", withRoutedStore(relayIntoFreeBroker)},
	{"relays/jetstream", withRoutedStore(relayIntoJetStream)},
	{"relays/four", withRoutedStore(fourRelays)},
	{"letters", letterFigures},
	{"timers", timerFigures},
	{"evolution", evolutionFigures},
	{"status/counting", singleFigure(countingFigure)},
	{"status/idle", singleFigure(idleAppFigure)},
	{"operations/metrics", singleFigure(metricsFigure)},
	{"operations/pages", pageFigures},
}

// env holds the database resources of a group.
type env struct {
	server *pgserver.Server
	pool   *pgxpool.Pool
}

func main() {
	flag.Parse()
	if *quick {
		rounds, slot = 1, time.Second
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx, strings.Join(flag.Args(), ",")); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// selectGroups resolves a comma-separated list of groups and entries, in the list's order.
func selectGroups(only string) ([]group, error) {
	if only == "" {
		return slices.DeleteFunc(slices.Clone(groups), func(g group) bool { return strings.HasSuffix(g.name, "-long") }), nil
	}
	var selected []group
	for name := range strings.FieldsSeq(strings.ReplaceAll(only, ",", " ")) {
		var others []string
		for _, g := range groups {
			if g.name != name && !strings.HasPrefix(g.name, name+"/") {
				others = append(others, g.name)
			} else if !slices.ContainsFunc(selected, func(s group) bool { return s.name == g.name }) {
				selected = append(selected, g)
			}
		}
		if len(others) == len(groups) {
			return nil, fmt.Errorf("bench: no group %q; there are %s", name, strings.Join(others, ", "))
		}
	}
	return selected, nil
}

// run measures the selected entries. One that fails does not stop the others.
func run(ctx context.Context, only string) error {
	if os.Getenv(workerServerVar) != "" {
		return runWorkerProcess(ctx)
	}
	if ledger.IsSecondProcess() {
		return ledger.Serve(ctx)
	}
	if deployments.IsProcess() {
		return deployments.Serve(ctx)
	}
	if recovery.IsWorker() {
		return recovery.Work(ctx)
	}
	selected, err := selectGroups(only)
	if err != nil {
		return err
	}
	server, err := pgserver.Start(ctx, pgserver.Options{Fsync: true, Settings: map[string]string{"shared_buffers": "512MB", "max_wal_size": "4GB"}})
	if err != nil {
		return err
	}
	defer server.Close()
	if *cpuProfile != "" {
		file, err := os.Create(*cpuProfile)
		if err != nil {
			return err
		}
		defer file.Close()
		if err := pprof.StartCPUProfile(file); err != nil {
			return err
		}
		defer pprof.StopCPUProfile()
	}
	machine := figures.ThisMachine(server.Version())
	fmt.Printf("%s, fsync on, server and clients on this machine\n", machine)
	var failed, unpublished error
	total, short := 0, 0
	for _, g := range selected {
		list, err := runGroup(ctx, server, g)
		if err == nil && !*quick {
			err = save(reportFile, g.name, machine, list)
			// Only the last attempt counts, because a table may name a new figure of a later entry.
			unpublished = figures.Publish("..")
		}
		if err != nil {
			fmt.Printf("%s failed: %v\n", g.name, err)
			failed = errors.Join(failed, fmt.Errorf("bench: %s: %w", g.name, err))
		}
		for _, f := range list {
			total++
			if !f.OK {
				short++
			}
		}
		if ctx.Err() != nil {
			break
		}
	}
	fmt.Printf("%d figures, %d short\n", total, short)
	return errors.Join(failed, unpublished)
}

func runGroup(ctx context.Context, server *pgserver.Server, g group) ([]figure, error) {
	database := "bench_" + strings.NewReplacer("/", "_", "-", "_").Replace(g.name)
	pool, err := freshDatabase(ctx, server, database)
	if err != nil {
		return nil, err
	}
	started := time.Now()
	list, err := g.run(ctx, &env{server: server, pool: pool})
	pool.Close()
	for _, f := range list {
		fmt.Println(f)
	}
	fmt.Printf("%s took %s\n", g.name, time.Since(started).Round(time.Second))
	if err != nil {
		return list, err
	}
	// Otherwise autovacuum would work on this database while the next entry is measured.
	return list, execOnServer(context.WithoutCancel(ctx), server, "DROP DATABASE "+database+" WITH (FORCE)")
}

func execOnServer(ctx context.Context, server *pgserver.Server, sql string) error {
	conn, err := pgx.Connect(ctx, server.URL())
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	_, err = conn.Exec(ctx, sql)
	return err
}

func freshDatabase(ctx context.Context, server *pgserver.Server, name string) (*pgxpool.Pool, error) {
	pool, err := emptyDatabase(ctx, server, name)
	if err != nil {
		return nil, err
	}
	return pool, postgres.Migrate(ctx, pool, postgres.MigrateConfig{})
}

func emptyDatabase(ctx context.Context, server *pgserver.Server, name string) (*pgxpool.Pool, error) {
	if err := execOnServer(ctx, server, "CREATE DATABASE "+name); err != nil {
		return nil, err
	}
	cfg, err := pgxpool.ParseConfig(server.URL())
	if err != nil {
		return nil, err
	}
	cfg.ConnConfig.Database = name
	cfg.MaxConns = 40
	return pgxpool.NewWithConfig(ctx, cfg)
}
