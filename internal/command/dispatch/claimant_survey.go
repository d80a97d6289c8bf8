package dispatch

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/command/dispatch/fair"
	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
)

const (
	// The interval between two surveys grows between these limits while this process does not change the table.
	minSurveyPause, maxSurveyPause = 10 * time.Millisecond, time.Second
	// sweepEvery is the least interval at which the leader ends waits, and announceEvery that at which a dispatcher
	// reports the types that it can run. Such a report counts for announcedFor.
	sweepEvery    = 250 * time.Millisecond
	announceEvery = 900 * time.Millisecond
	announcedFor  = 3 * time.Second
	// A lane loses its row after dropAfter without commands, and is forgotten after forgetAfter.
	dropAfter, forgetAfter = 5 * time.Second, time.Minute
	// A clock that is set back invalidates the cursors. A large step is noticed. For a small one, they go back to at least
	// stepBack before the present, every stepBackEvery. They start again every rewindEvery.
	stepBack, stepBackEvery = 8 * time.Second, 5 * time.Second
	rewindEvery             = 10 * time.Minute
)

// surveyor is the state with which a claimant finds the changes that other processes have made to the table.
type surveyor struct {
	surveyedAt time.Time
	took       time.Duration
	tableTime  time.Time // of the last survey
	// incomplete is set if a claim has found less than was expected, so the next due time of its line is unknown.
	incomplete bool
	newLanes   bool // the last survey has found lanes, but not yet their commands

	sweptAt, announcedAt, droppedAt time.Time
	steppedBackAt, rewoundAt        time.Time
	deadlinesFrom                   queue.Cursor
	handledAt                       map[string]time.Time // by type that has a lane
	foundAt                         map[string]time.Time // when each of those types got its lanes
}

// untilSurvey returns the time until the next survey. A leader knows when the table is empty, and needs none then.
func (c *claimant) untilSurvey() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.newLanes {
		return 0
	}
	pause := min(max(3*c.surveyedAt.Sub(c.claims.changedAt), minSurveyPause, 10*c.took), maxSurveyPause)
	switch {
	case c.incomplete:
		pause = min(pause, max(10*minSurveyPause, 10*c.took))
	case c.leading != nil && c.leading.floor == queue.Empty && len(c.handledAt) == 0 && c.claims.changedAt.Before(c.surveyedAt):
		if len(c.board.Lanes) == 0 {
			return time.Hour
		}
		pause = forgetAfter
	}
	return time.Until(c.surveyedAt.Add(max(pause, 5*c.took))) // a slow survey leaves the lock to others
}

// survey updates the board from the table, if it is time.
func (c *claimant) survey() error {
	if c.untilSurvey() > 0 {
		return nil
	}
	if err := c.joinPauses(c.held, c.reader()); err != nil {
		return err
	}
	began, now := time.Now(), c.clock.now()
	var found queue.Survey
	if len(c.handledAt) == 0 {
		ctx, cancel := c.latency.WithTimeout(c.held, max(c.cfg.Lease, maxIdleInTx))
		defer cancel()
		if err := found.Scan(c.reader().QueryRow(ctx, c.expand(queue.SwitchesSQL))); err != nil {
			return fmt.Errorf("commands: look for waiting commands: %w", err)
		}
	}
	var trouble *queue.Trouble
	if len(c.handledAt) > 0 || found.HasLanes {
		c.rebaseIfNeeded()
		db := c.reader()
		if err := c.transact(c.held, db, func(b *pgx.Batch) { trouble = c.queueSurvey(b, now, &found) }); err != nil {
			return fmt.Errorf("commands: look at the waiting commands: %w", err)
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.surveyedAt = began
	c.took = time.Since(began)
	c.incomplete = false
	c.noteTimeline(found.Timeline, began)
	c.apply(found, now)
	if !found.HasLanes {
		trouble = &queue.Trouble{}
	}
	if trouble != nil {
		c.noteTrouble(*trouble, c.handledAt)
	}
	c.schedule()
	return nil
}

// rebaseIfNeeded makes the leader correct the due times after the clock may have been set back.
func (c *claimant) rebaseIfNeeded() {
	c.mu.Lock()
	needed := c.claims.rebase && c.leading != nil
	c.claims.rebase = false
	c.mu.Unlock()
	if !needed {
		return
	}
	err := c.transact(c.held, c.db, func(b *pgx.Batch) {
		c.table.SetClock(b, c.clock.inTable())
		c.table.NeedsRebase(b, &needed)
	})
	if err == nil && needed {
		c.rewoundAt = time.Time{}
		err = c.transact(c.held, c.db, func(b *pgx.Batch) {
			c.table.Lock(b, c.clock.inTable())
			c.table.Rebase(b)
		})
	}
	if err != nil && c.held.Err() == nil { // no command is lost, so the others go on
		c.log.Warn("dispatcher: checking the times of the waiting commands failed; if the clock was set back, they wait longer", "error", err.Error())
	}
}

// queueSurvey adds the statements of a survey, and those of the other work that is due. It returns where the leader's
// report will be, or nil.
func (c *claimant) queueSurvey(b *pgx.Batch, now time.Time, found *queue.Survey) (trouble *queue.Trouble) {
	c.mu.Lock()
	defer c.mu.Unlock()
	leading := c.leading != nil
	c.rewindCursors()
	cursors := map[queue.LineOf]queue.Cursor{}
	for _, lane := range c.board.Lanes {
		if lane.Stored && !lane.Suspended {
			addCursors(cursors, lane)
		}
	}
	if leading && isTime(&c.sweptAt, sweepEvery) {
		trouble = new(queue.Trouble)
		c.table.Lock(b, c.clock.inTable())
		c.queueSweep(b)
		c.table.ReadTrouble(b, c.trouble.from, trouble)
	} else {
		c.table.Share(b, c.clock.inTable())
	}
	if handled := slices.DeleteFunc(slices.Collect(maps.Keys(c.handledAt)), c.lacks); len(handled) > 0 && isTime(&c.announcedAt, announceEvery) {
		c.table.Announce(b, c.identity, handled, leading)
	}
	c.table.Survey(b, c.identity, cursors, now, found)
	return trouble
}

// rewindCursors moves the cursors back if it is time. The caller holds mu.
func (c *claimant) rewindCursors() {
	var to queue.Cursor
	switch {
	case c.clock.simulated || isTime(&c.rewoundAt, rewindEvery): // each process has its own simulated clock
		c.deadlinesFrom = to
		c.trouble.from = to
	case isTime(&c.steppedBackAt, stepBackEvery):
		to = c.tableTime.Add(-stepBack)
	default:
		return
	}
	for _, lane := range c.board.Lanes {
		for i := range lane.Lines {
			if line := &lane.Lines[i]; line.From.After(to) {
				line.From = to
			}
		}
	}
}

func (d *Dispatcher) lacks(commandType string) bool { return !d.handles(commandType) }

// isTime reports whether an interval has passed since last, and then sets last.
func isTime(last *time.Time, every time.Duration) bool {
	if time.Since(*last) < every {
		return false
	}
	*last = time.Now()
	return true
}

func addCursors(cursors map[queue.LineOf]queue.Cursor, lane *fair.Lane[*chain]) {
	for i := range lane.Lines {
		cursors[lane.Lines[i].ID()] = lane.Lines[i].From
	}
}

// queueSweep adds the leader's statements that end waits and remove what is left over. The caller holds mu.
func (c *claimant) queueSweep(b *pgx.Batch) {
	c.table.Expire(b, &c.deadlinesFrom, queue.Arrivals{}) // the survey finds the arrivals
	var unserved []string
	for commandType, at := range c.handledAt {
		if time.Since(at) > announcedFor && !c.board.Paused[commandType] {
			unserved = append(unserved, commandType)
		}
	}
	if len(unserved) > 0 {
		unknown := slices.DeleteFunc(slices.Clone(unserved), func(commandType string) bool { // others need time to announce a new lane
			return c.handles(commandType) || time.Since(c.foundAt[commandType]) < announcedFor
		})
		c.table.EndHandovers(b, unserved, unknown, queue.Arrivals{})
	}
	idle, tenants := map[queue.LineOf]queue.Cursor{}, false
	drop := isTime(&c.droppedAt, dropAfter)
	for _, lane := range c.board.Lanes {
		tenants = tenants || lane.Stored && lane.Tenant != ""
		if drop && lane.Stored && time.Since(lane.UsedAt) > dropAfter {
			addCursors(idle, lane)
		}
	}
	if tenants {
		c.table.DropTenants(b)
	}
	if len(idle) > 0 {
		c.table.DropLanes(b, idle)
	}
}

// apply updates the board from a survey that began at a time of the retry clock. The caller holds mu.
func (c *claimant) apply(found queue.Survey, now time.Time) {
	c.setSwitches(found.Switches)
	if !found.At.IsZero() {
		if found.At.Before(c.tableTime.Add(-time.Second)) {
			c.claims.rebase = true
			c.rewoundAt = time.Time{}
		}
		c.tableTime = found.At
	}
	c.newLanes = false
	c.handledAt = map[string]time.Time{}
	foundAt := c.foundAt
	c.foundAt = map[string]time.Time{}
	for id, state := range found.Lanes {
		c.board.Lane(id)
		c.foundAt[id.Type] = cmp.Or(foundAt[id.Type], time.Now())
		if c.handledAt[id.Type] = state.HandledAt; !state.HandledAt.IsZero() {
			c.ranElsewhere.Store(id.Type, c.waitStart(id.Type, state.HandledAt))
		}
	}
	for id, lane := range c.board.Lanes {
		state, stored := found.Lanes[id]
		lane.Stored = stored
		lane.Suspended = state.Suspended
		lane.Adopt(state.Protection, now)
		for i := range lane.Lines {
			line := &lane.Lines[i]
			lineState, known := found.Lines[line.ID()]
			if known {
				line.From = lineState.From
			}
			line.DueAt = lineState.DueAt
			c.newLanes = c.newLanes || !known && stored && !state.Suspended
		}
	}
	c.board.Forget(time.Now().Add(-forgetAfter))
}
