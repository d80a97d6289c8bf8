package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/projection/admin"
)

// exitDifferent means that a verification found differences.
const exitDifferent = 3

func projectionCommand(s *settings) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "projection",
		Short: "Inspect, rebuild and verify projections",
		Long: `Inspect, rebuild and verify projections. The application's workers do the work,
so they must be running.

Exit codes: 0 done, 1 failed, 2 refused, 3 verify found differences, 130
interrupted.`,
		Example: examples(`projection list`, `projection rebuild balances`),
		Args:    rejectUnknownCommand,
		RunE:    showHelp,
	}
	s.addOutputFlagTo(cmd.PersistentFlags())
	c := &projectionCLI{settings: s}
	onVersion := func(f func(*admin.Projections, context.Context, string, int) error) projectionStep {
		return func(ctx context.Context) error { return f(c.ops, ctx, c.name, c.version) }
	}
	rollback := func(ctx context.Context) error { return c.ops.Rollback(ctx, c.name) }
	cmd.AddCommand(
		c.command("list", "List all projections and their versions", c.list),
		c.command("show NAME", "Show the versions of a projection, with progress, rate and ETA", c.show),
		c.command("history NAME", "List who changed a projection, when and why", c.history),
		c.command("pause NAME [VERSION]", "Pause all versions of a projection, or one", onVersion((*admin.Projections).Pause), c.show),
		c.command("resume NAME [VERSION]", "Resume paused or stopped versions", onVersion((*admin.Projections).Resume), c.show),
		c.command("drop NAME VERSION", "Delete an unused version and its tables", onVersion((*admin.Projections).Drop), c.showRemaining),
		c.waitingCommand("switch NAME [VERSION]", "Activate a version once it has caught up", onVersion((*admin.Projections).Switch)),
		c.waitingCommand("rollback NAME", "Let the previous version catch up, then activate it", rollback),
		c.rebuildCommand(), c.verifyCommand())
	groupCommands(cmd, "Inspect", "list", "show", "history", "verify")
	groupCommands(cmd, "Operate", "pause", "resume", "rebuild")
	groupCommands(cmd, "Manage versions", "switch", "rollback", "drop")
	return cmd
}

// projectionCLI holds the arguments and connection of one projection command.
type projectionCLI struct {
	*settings
	pool    *pgxpool.Pool
	ops     *admin.Projections
	name    string
	version int
	waitFlags
	audit actionFlags
}

type projectionStep = func(context.Context) error

// command returns a subcommand that connects and runs steps in order.
func (c *projectionCLI) command(use, short string, steps ...projectionStep) *cobra.Command {
	verb, operands, _ := strings.Cut(use, " ")
	cmd := &cobra.Command{Use: use, Short: short, Args: cobra.NoArgs, Long: projectionHelp[verb].long, Example: projectionHelp[verb].example}
	if operands != "" {
		cmd.Args = namedArgs(operands)
	}
	if verb != "list" && verb != "show" && verb != "history" {
		c.audit.addAuditFlags(cmd, false)
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if len(args) > 0 {
			c.name = args[0]
			c.suggest(browse.ProjectionNames, c.name)
		}
		c.require(browse.TenantNames, c.tenant)
		if c.tenant != "" && verb == "verify" {
			c.require(browse.TenantViewNames, c.name)
		}
		if len(args) > 1 {
			if c.version, err = strconv.Atoi(strings.TrimPrefix(args[1], "v")); err != nil || c.version < 1 {
				return fmt.Errorf("VERSION %q: use a number from 1; %s", args[1], helpHint(cmd))
			}
		}
		err = c.withDatabase(cmd.Context(), func(pool *pgxpool.Pool) error {
			c.pool = pool
			c.ops = admin.New(pool, c.schema).As(c.audit.options().Actor, c.audit.reason)
			for _, step := range steps {
				if err := step(cmd.Context()); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil && cmd.Context().Err() != nil {
			return &exitError{exitInterrupted, err}
		}
		return err
	}
	return cmd
}

// waitingCommand returns a subcommand that starts an operation, waits for it unless --no-wait is set, and shows the
// result.
func (c *projectionCLI) waitingCommand(use, short string, start projectionStep) *cobra.Command {
	cmd := c.command(use, short, start, c.awaitBuild, c.show)
	c.addWaitFlags(cmd, "the "+cmd.Name(), true)
	return cmd
}

func (c *projectionCLI) rebuildCommand() (cmd *cobra.Command) {
	var rate int
	var cancel bool
	var scope admin.Scope
	cmd = c.waitingCommand("rebuild NAME", "Rebuild a projection from the log", func(ctx context.Context) error {
		if scope != (admin.Scope{}) {
			return c.rebuildScope(ctx, scope)
		}
		if cancel {
			c.noWait = true
			return c.cancel(ctx)
		}
		if cmd.Flags().Changed("rate") {
			if err := c.ops.Throttle(ctx, c.name, rate); err != nil {
				return err
			}
		}
		return c.ops.Rebuild(ctx, c.name)
	})
	cmd.Flags().IntVar(&rate, "rate", 0, "limit the rebuild, also a running one, to this many events per second; 0 removes the limit")
	cmd.Flags().BoolVar(&cancel, "cancel", false, "cancel the pending rebuild, switch or rollback")
	cmd.Flags().StringVar(&scope.Stream, "stream", "", "rebuild only the row of the stream with this `ID`")
	cmd.Flags().StringVar(&scope.Tenant, "tenant", "", "rebuild only the rows of the tenant with this `NAME`")
	exclude(cmd, "cancel", []string{"stream", "tenant", "rate"}, "give --cancel alone, which ends all pending rebuilds of streams and tenants, or else the pending build")
	exclude(cmd, "rate", []string{"stream", "tenant"}, "leave out --rate, which limits only a rebuild of everything")
	return cmd
}

// rebuildScope rebuilds the rows of a stream or tenant, and says which scope was used.
func (c *projectionCLI) rebuildScope(ctx context.Context, scope admin.Scope) error {
	history := c.hint(safetext.Command("daybook projection history %s -o json", c.name))
	if !c.waits() {
		if err := c.ops.StartRebuildScope(ctx, c.name, scope); err != nil {
			return err
		}
		return printf(c.errOut, "the rebuild is requested, and uses a wider scope if it has to: see its result with `%s`\n", history)
	}
	stop := c.explainWait(ctx)
	used, err := c.ops.RebuildScope(ctx, c.name, scope)
	stop()
	switch {
	case errors.Is(err, admin.ErrRefused):
		return err
	case err != nil:
		return fmt.Errorf("%w\na pending request stays stored: see `%s`", err, history)
	case used == admin.Scope{}:
		return printf(c.errOut, "%s cannot be rebuilt in that scope, so all of it is being rebuilt; `%s` stops that\n",
			c.name, c.hint(safetext.Command("daybook projection rebuild %s --cancel", c.name)))
	}
	c.noWait = true // a pending build of another version is not part of this request
	switch {
	case used.Stream != "":
		return printf(c.errOut, "rebuilt the row of stream %q\n", used.Stream)
	case scope.Stream != "":
		return printf(c.errOut, "%s is not keyed by ByStream or ByStreamName, so all rows of tenant %q were rebuilt\n", c.name, used.Tenant)
	}
	return printf(c.errOut, "rebuilt the rows of tenant %q\n", used.Tenant)
}

func (c *projectionCLI) verifyCommand() *cobra.Command {
	var keys []string
	var repairOnly bool
	cmd := c.command("verify NAME", "Recompute a view from its events and list the keys that differ", func(ctx context.Context) error {
		if repairOnly && len(keys) == 0 {
			return errors.New("--repair-only needs a key: add --repair KEY")
		}
		if !c.waits() && len(keys) > 0 {
			return errors.New("--repair needs to wait for a worker: leave out --no-wait")
		} else if !c.waits() {
			if err := c.ops.StartVerify(ctx, c.name); err != nil {
				return err
			}
			printf(c.errOut, "the verification is requested: see its result with `%s`\n", c.hint(safetext.Command("daybook projection history %s -o json", c.name)))
			return c.history(ctx)
		}
		var repaired []string
		for _, key := range keys {
			if c.tenant != "" && !isKeyOf(c.tenant, key) {
				if strings.HasPrefix(key, "[") {
					return fmt.Errorf("--repair %q is not a key of tenant %q: write a composite key as verify reports it", key, c.tenant)
				}
				full, _ := json.Marshal([]string{c.tenant, key}) // strings cannot fail
				key = string(full)
			}
			if err := c.ops.Repair(ctx, c.name, key); err != nil {
				return err
			}
			repaired = append(repaired, key)
			printf(c.errOut, "recomputed key %q\n", key)
		}
		if repairOnly {
			return nil
		}
		bar := newProgressBar(c.errOut)
		report, err := c.ops.Verify(ctx, c.name, bar.Update)
		bar.Finish()
		if c.tenant != "" && report.Different > int64(len(report.Differences)) {
			printLine(c.errOut, "too many keys differ to select those of one tenant: the result covers all tenants")
		} else if c.tenant != "" {
			report.Differences = slices.DeleteFunc(report.Differences, func(d admin.Difference) bool { return !isKeyOf(c.tenant, d.Key) })
			report.Different = int64(len(report.Differences))
		}
		if err := printResult(c.settings, report, err, printVerification); err != nil || report.Different == 0 {
			return err
		}
		if slices.ContainsFunc(report.Differences, func(d admin.Difference) bool { return slices.Contains(repaired, d.Key) }) {
			return &exitError{exitDifferent, fmt.Errorf("%s still differs after the repair: make its folds pure, and independent of what a row loses "+
				"between events, such as a time zone or the scale of a decimal; then raise its Version", c.name)}
		}
		return &exitError{exitDifferent, fmt.Errorf("%s differs from its events: run `%s`, or rebuild it", c.name,
			c.hint(safetext.Command("daybook projection verify %s --repair KEY", c.name)))}
	})
	cmd.Flags().StringArrayVar(&keys, "repair", nil, "first recompute and store the row of this `key`; can be repeated")
	cmd.Flags().BoolVar(&repairOnly, "repair-only", false, "end after --repair, without the verification that reads the whole log")
	cmd.Flags().String("tenant", "", "list and repair only the keys of the tenant with this `NAME`; all rows are still read")
	c.addWaitFlags(cmd, "the verification", true)
	return cmd
}

// isKeyOf reports whether key is a JSON array that starts with tenant, as the keys of a per-tenant view are reported.
func isKeyOf(tenant, key string) bool {
	var columns []any
	return json.Unmarshal([]byte(key), &columns) == nil && len(columns) > 1 && columns[0] == tenant
}

func (c *projectionCLI) list(ctx context.Context) error {
	all, err := c.ops.List(ctx)
	return printResult(c.settings, all, err, c.printProjections)
}

func (c *projectionCLI) show(ctx context.Context) error {
	all, err := c.ops.Show(ctx, c.name)
	if err != nil {
		return err
	}
	shown, err := c.addDiscards(ctx, all)
	return printResult(c.settings, shown, err, func(out io.Writer, shown []shownVersion, now time.Time) error {
		return errors.Join(c.printProjections(out, all, now), printRebuilds(out, all), printDiscards(out, shown))
	})
}

// showRemaining is like show, but accepts that the projection's last version has been dropped.
func (c *projectionCLI) showRemaining(ctx context.Context) error {
	if err := c.show(ctx); !errors.Is(err, admin.ErrRefused) {
		return err
	}
	return printResult(c.settings, []admin.Status{}, nil, func(out io.Writer, _ []admin.Status, _ time.Time) error {
		return printf(out, "%s is deleted\n", c.name)
	})
}

func (c *projectionCLI) history(ctx context.Context) error {
	all, err := c.ops.History(ctx, c.name)
	if len(all) == 0 || c.name == "" { // a deleted projection keeps its history
		if _, err := c.ops.Show(ctx, c.name); err != nil { // refuses an unknown name
			return err
		}
	}
	return printResult(c.settings, all, err, printProjectionHistory)
}

func (c *projectionCLI) awaitBuild(ctx context.Context) error {
	if !c.waits() {
		return nil
	}
	bar := newProgressBar(c.errOut)
	defer bar.Finish()
	if err := c.ops.Wait(ctx, c.name, bar.Update); err != nil {
		return fmt.Errorf("%w\na pending request stays stored: see `%s`, or run `%s`", err,
			safetext.Command("daybook projection show %s", c.name), safetext.Command("daybook projection rebuild %s --cancel", c.name))
	}
	return nil
}

// projectionHelp is the help of each projection command.
var projectionHelp = map[string]struct{ long, example string }{
	"list": {
		`List every version of every projection. Readers use the active version. A shadow
is a rebuild of that version.`,
		examples(`projection list -o json`),
	},
	"show": {
		`Show the versions of a projection with their state, checkpoint and workers. A
running build also shows its rate and ETA. A window projection shows its
watermark and late events if the database role can read its tables. Events that
a version leaves out because they were discarded are counted, and the first named.
Pending rebuilds of a stream or tenant are listed with what they wait for.`,
		examples(`projection show balances`),
	},
	"history": {
		`List the recorded operator actions on a projection, with actor and reason.`,
		examples(`projection history balances`),
	},
	"pause": {
		`Pause all versions of a projection, or one, in every process. No batch commits
after the command returns. For an inline view, only a rebuild can be paused.
A version that is deployed during the pause starts paused.`,
		examples(`projection pause balances --reason "index maintenance"`),
	},
	"resume": {
		`Resume a version that was paused, or that stopped after an error. Without VERSION,
resume all except cancelled and replaced ones.`,
		examples(`projection resume balances`),
	},
	"drop": {
		`Delete a version with its checkpoints, dead letters and tables. This cannot be
undone. It is refused while the version is deployed. The database role must own
the tables. If a handler projection does not list its Tables, drop them yourself.

To delete a projection that you removed from the application, pause it and drop
each version, the active one last. That also drops its SQL views. An active
inline version cannot be dropped.`,
		examples(`projection drop balances 1`),
	},
	"switch": {
		`Make a version active once it has caught up. VERSION defaults to the one being
built.`,
		examples(`projection switch balances 2`),
	},
	"rollback": {
		`Let the previous version catch up, then make it active. A running process must
define that version.`,
		examples(`projection rollback balances --reason "wrong totals in v2"`),
	},
	"rebuild": {
		`Replay the log beside the live rows, and replace them when the replay has caught
up. If a build is already pending, resume it. Ctrl-C leaves the rebuild running.

--stream and --tenant read only those events, and replace their rows in place.
--stream needs a view that is keyed by ByStream or ByStreamName, and --tenant a
view that is not Global. Otherwise the command uses the next wider scope, the
stream's tenant or everything, and says so.`,
		examples(`projection rebuild balances --rate 5000`, `projection rebuild balances --stream account-7`,
			`projection rebuild balances --tenant acme`, `projection rebuild balances --cancel`),
	},
	"verify": {
		`Recompute a view from its events and list the keys whose rows differ. The exit
code is 3 if any do.`,
		examples(`projection verify balances`, `projection verify balances --repair account-7 --repair-only`),
	},
}
