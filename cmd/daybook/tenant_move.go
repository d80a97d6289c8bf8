package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/placement"
)

const (
	// endedMoves is the number of ended moves in the list.
	endedMoves = 20
	// movePoll is the default time between two reads of an awaited move.
	movePoll = 250 * time.Millisecond
	// pickUpTime is how long a move waits for a worker before the command says so. Workers look every two seconds.
	pickUpTime = 6 * time.Second
)

// moveCLI holds the arguments and connections of `daybook tenant move`.
type moveCLI struct {
	*settings
	cluster  *placement.Cluster
	to       string
	maxPause time.Duration
	cancel   bool
	audit    actionFlags
	waitFlags
}

func tenantMoveCommand(s *settings) *cobra.Command {
	c := &moveCLI{settings: s}
	cmd := withHelp(&cobra.Command{Use: "move [TENANT]", Short: "Move a tenant to another shard, or show or cancel moves", Args: namedArgs("[TENANT]")},
		`With --to, move a tenant to another shard. The application's workers carry the
move out, and resume it after a crash. The tenant is served during the copy, and
paused for the last part. Ctrl-C leaves the move running.

Without --to, show the tenant's latest move, and follow it with --wait. Without a
tenant, list the unfinished moves and the last 20 that have ended.

--cancel has the workers take an unfinished move back. The target may be down,
unless it holds the directory. After a failed move, --cancel dismisses the error.

Exit codes: 0 done, 1 failed, 2 refused, 3 the move has not ended as asked or its
copy is still to be removed, 130 interrupted.`,
		`tenant move acme --to s2 --reason "ticket 812"`, `tenant move acme --to s2 --reason "ticket 812" --max-pause 5s --no-wait`,
		`tenant move`, `tenant move acme --wait`, `tenant move acme --cancel`)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := c.checkFlags(cmd, args); err != nil {
			return err
		}
		ctx := cmd.Context()
		err := s.withShards(ctx, func(cluster *placement.Cluster) error {
			c.cluster = cluster
			switch {
			case len(args) == 0:
				moves, err := cluster.Moves(ctx, endedMoves)
				return printResult(s, append([]placement.Move{}, moves...), err, printMoves)
			case c.to != "":
				return c.start(ctx)
			case c.cancel:
				return c.takeBack(ctx)
			}
			c.wait = c.wait && cmd.Flags().Changed("wait")
			return c.show(ctx)
		})
		if errors.Is(err, placement.ErrNoMove) || errors.Is(err, placement.ErrOtherMove) {
			return &exitError{exitRefused, err}
		}
		return explainDenied(err)
	}
	cmd.Flags().StringVar(&c.to, "to", "", "move the tenant to the shard with this `NAME`")
	cmd.Flags().DurationVar(&c.maxPause, "max-pause", 0, "longest time out of service (default: Config.MaxMovePause)")
	cmd.Flags().BoolVar(&c.cancel, "cancel", false, "cancel the tenant's unfinished move")
	c.audit.addAuditFlags(cmd, false)
	cmd.Flag("reason").Usage += " (required with --to)"
	c.addWaitFlags(cmd, "the move", true)
	exclude(cmd, "cancel", []string{"to", "max-pause"}, "give --cancel alone")
	s.addOutputFlag(cmd)
	return cmd
}

func (c *moveCLI) checkFlags(cmd *cobra.Command, args []string) error {
	given := cmd.Flags().Changed
	switch {
	case len(args) == 0 && slices.ContainsFunc([]string{"to", "cancel", "wait", "reason", "max-pause"}, given):
		return fmt.Errorf("TENANT is missing; %s", helpHint(cmd))
	case c.to == "" && !c.cancel && slices.ContainsFunc([]string{"to", "reason", "max-pause"}, given):
		return errors.New("--to is missing or empty: name the shard that the tenant moves to")
	case c.to != "" && c.audit.reason == "":
		return errors.New(reasonMissing)
	case given("max-pause") && c.maxPause < time.Millisecond:
		return fmt.Errorf("--max-pause %s is too short: give a duration such as 10s", c.maxPause)
	case len(c.shards) == 0:
		return fmt.Errorf("a move needs the shards: give NAME=URL of each in %s or --shard-url", shardsVariable)
	case c.to != "" && tenancy.CheckName(c.to) != nil: // not quoted, because it may be a URL
		return errors.New("--to is not a shard's name: give only the name, and NAME=URL in --shard-url")
	case c.to != "" && c.shards[c.to] == "":
		return &exitError{exitRefused, fmt.Errorf("no shard %q; known shards: %s", c.to, strings.Join(c.shardNames(), ", "))}
	}
	return nil
}

func (c *moveCLI) start(ctx context.Context) error {
	if _, state, _ := c.cluster.Locate(ctx, c.tenant); state == tenancy.Deleting || state == tenancy.Deleted {
		return state.Refusal(c.tenant)
	}
	m, err := c.cluster.RequestMove(ctx, placement.Request{Tenant: c.tenant, To: c.to, Actor: c.audit.options().Actor, Reason: c.audit.reason, MaxPause: c.maxPause})
	if errors.Is(err, placement.ErrThere) {
		return printResult(c.settings, placement.Move{Tenant: c.tenant, From: c.to, To: c.to, Result: placement.Moved}, nil, printMove)
	} else if err != nil {
		return err
	}
	return c.follow(ctx, m, false)
}

func (c *moveCLI) show(ctx context.Context) error {
	m, err := c.cluster.LatestMove(ctx, c.tenant)
	if err != nil {
		return err
	}
	return c.follow(ctx, m, false)
}

func (c *moveCLI) takeBack(ctx context.Context) error {
	m, unfinished, err := c.cluster.CancelMove(ctx, c.tenant, c.audit.options().Actor, c.audit.reason)
	switch {
	case pgsql.IsOutage(err):
		return fmt.Errorf("a cancellation needs the source and the shard that holds the directory; repeat it when they answer: %w", err)
	case err != nil:
		return err
	case unfinished:
		return c.follow(ctx, m, true)
	case m.Result == placement.Moved:
		return &exitError{exitRefused, fmt.Errorf("tenant %q has no unfinished move: %s", m.Tenant, wayBack(m))}
	}
	return printResult(c.settings, m, nil, printMove)
}

func wayBack(m placement.Move) string {
	return fmt.Sprintf("it has moved to shard %q, and `%s` takes it back", m.To, safetext.Command("daybook tenant move %s --to %s --reason WHY", m.Tenant, m.From))
}

// follow waits for the move if the flags say so, prints it, and returns an error unless it has ended in the wanted direction.
func (c *moveCLI) follow(ctx context.Context, m placement.Move, back bool) error {
	if !c.waits() {
		return printResult(c.settings, m, nil, printMove)
	}
	m, err := c.await(ctx, m)
	if err != nil && ctx.Err() != nil {
		return &exitError{exitInterrupted, interruptedWait(m)}
	} else if err := printResult(c.settings, m, err, printMove); err != nil {
		return err
	}
	switch {
	case !m.Ended():
		err = fmt.Errorf("shard %q serves tenant %q, and the workers remove its copy from shard %q as soon as they can", m.From, m.Tenant, m.To)
	case back && m.Result == placement.Moved:
		err = fmt.Errorf("it was too late to cancel the move of tenant %q: %s", m.Tenant, wayBack(m))
	case !back && m.Result == placement.Cancelled:
		err = fmt.Errorf("the move was cancelled, and tenant %q stays on shard %q", m.Tenant, m.From)
	case !back && m.Result == placement.Failed:
		err = fmt.Errorf("the move has failed, and tenant %q stays on shard %q", m.Tenant, m.From)
	default:
		return nil
	}
	return &exitError{exitPlanFailed, err}
}

// interruptedWait says what becomes of a move that the command no longer follows.
func interruptedWait(m placement.Move) error {
	wait := safetext.Command("daybook tenant move %s --wait", m.Tenant)
	if m.Cancel {
		return fmt.Errorf("the cancellation is stored, and a worker will carry it out: follow it with `%s`", wait)
	}
	return fmt.Errorf("the move goes on: follow it with `%s`, or run `%s`", wait, safetext.Command("daybook tenant move %s --cancel", m.Tenant))
}

// await shows the progress until the move has ended, or has gone back and cannot remove its copy yet. It outlasts an
// outage of the directory.
func (c *moveCLI) await(ctx context.Context, m placement.Move) (placement.Move, error) {
	bar := newProgressBar(c.errOut)
	defer bar.Finish()
	var notice string
	for !m.Ended() && !(m.Cancel && m.Phase == placement.Discarding && m.Obstacle != "") {
		bar.show(m.Percent(), m.State(), moveDetail(m))
		if !backoff.Sleep(ctx, cmp.Or(c.pollInterval, movePoll)) {
			return m, ctx.Err()
		}
		next, err := c.cluster.LatestMove(ctx, m.Tenant)
		text := moveNotice(next)
		switch {
		case pgsql.IsOutage(err):
			text = "the directory cannot be read; waiting: " + err.Error()
		case err != nil:
			return m, err
		case !next.RequestedAt.Equal(m.RequestedAt):
			return m, fmt.Errorf("a later move has replaced this one: see `%s`", safetext.Command("daybook tenant move %s", m.Tenant))
		default:
			m = next
		}
		if text != "" && text != notice {
			bar.Finish()
			printLine(c.errOut, strings.Join(strings.Fields(text), " ")) // the error of a connection has several lines
			notice = text
		}
	}
	if m.Result == placement.Moved {
		bar.show(m.Percent(), m.State(), "")
	}
	return m, nil
}

// moveNotice says why an unfinished move does not advance, or returns "".
func moveNotice(m placement.Move) string {
	switch {
	case m.Ended():
	case m.Unattended >= pickUpTime:
		return "no worker has taken the move: it needs a process with workers that calls Shards.Run, and each takes two moves at a time"
	case m.Obstacle != "":
		return "the workers try again after: " + m.Obstacle
	}
	return ""
}

func moveDetail(m placement.Move) (detail string) {
	if m.Total > 0 {
		detail = ", " + moveEvents(m) + " events"
	}
	if m.Waiting != "" {
		detail += ", waits: " + m.Waiting
	}
	return detail
}

func moveEvents(m placement.Move) string {
	if m.Total == 0 {
		return "-"
	}
	return formatNumber(m.Copied) + " of " + formatNumber(m.Total)
}

func movePause(m placement.Move) string {
	if m.Paused == 0 {
		return "-"
	}
	return m.Paused.Round(time.Millisecond).String()
}

func printMove(out io.Writer, m placement.Move, now time.Time) error {
	if m.From == m.To {
		return printf(out, "tenant %s is on shard %s already\n", m.Tenant, m.To)
	}
	w, field := newFieldList(out)
	optional := func(label, text string) {
		if text != "" && text != "-" {
			field(label, "%s", text)
		}
	}
	field("tenant", "%s", m.Tenant)
	field("move", "from %s to %s", m.From, m.To)
	field("state", "%s", m.State())
	optional("events", moveEvents(m))
	optional("paused for", movePause(m))
	optional("waits for", m.Waiting)
	optional("last attempt", m.Obstacle)
	optional("error", m.Error)
	optional("worker", m.Worker)
	field("requested", "%s", formatTime(m.RequestedAt, now))
	if m.Ended() {
		field("ended", "%s", formatTime(m.EndedAt, now))
	}
	optional("actor", m.Actor)
	optional("reason", m.Reason)
	return w.Flush()
}

func printMoves(out io.Writer, moves []placement.Move, now time.Time) error {
	columns := []string{"TENANT", "FROM", "TO", "STATE", "EVENTS", "PAUSE", "REQUESTED", "ACTOR", "NOTE"}
	return printTable(out, moves, "no moves", columns, func(w io.Writer, m placement.Move) {
		printf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n", m.Tenant, m.From, m.To, m.State(), moveEvents(m), movePause(m), formatAge(m.RequestedAt, now),
			sanitize(orDash(m.Actor), 60), sanitize(orDash(cmp.Or(m.Error, m.Obstacle, m.Waiting, m.Reason)), 200))
	})
}
