package parking

import (
	"context"
	"errors"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/retry"
)

const (
	// PollInterval is how often an owner polls for redrives and for changes made by operators.
	PollInterval = time.Second
	// MinWait is how long an owner waits for new messages while more retries are due.
	MinWait = time.Millisecond
	// waitPoll is the longest time between two deliveries of a message that waits for a tenant or for another store.
	waitPoll = 2 * time.Second
	// customClockWait is the longest wait under a custom clock, which may jump at any time.
	customClockWait = 20 * time.Millisecond
)

// Deliverer delivers the messages of blocked keys for a [Retrier]. A consumer applies them in the transaction that
// records the result. The relay publishes them first and commits afterwards.
type Deliverer interface {
	// Deliver delivers a dead letter and commits a.Success. If the message fails, it commits nothing and returns the
	// failure, scheduled for a.Round.
	Deliver(a *Attempt) (*Failure, error)
	// Drain delivers one page of a key's queue and commits its progress, releasing the key if the queue is empty. If a
	// message fails, Drain returns the failure, scheduled for round 1, and the changes to commit with it.
	Drain(key BlockedKey) (*Changes, *Failure, error)
	// CommitChanges commits c without delivering anything.
	CommitChanges(c *Changes) error
	// ReportFailure is called after a failure is committed. attempt counts all failures of the message.
	ReportFailure(f Failure, attempt int)
}

// ErrPostpone is returned by [Deliverer.Deliver] to try the dead letter again later without counting an attempt.
var ErrPostpone = errors.New("parking: the delivery is postponed")

// Attempt is one retry of a dead letter.
type Attempt struct {
	Key        BlockedKey
	DeadLetter DeadLetter
	// Redriven reports that a redrive starts with this attempt.
	Redriven bool
	// Round is the number of this attempt since the key was blocked or last redriven.
	Round int
	// At is the start of the attempt. If the attempt fails, its redrive item is dated At, which Deliver may advance.
	At time.Time
	// Success closes the dead letter and its redrive item. Releases reports that it also releases the key.
	Success  *Changes
	Releases bool

	item *RedriveItem // nil without a redrive
}

// Requeue is for a Deliverer that delivers the message together with others, and so cannot use Success. It returns changes
// in which the message is back in its key's queue. [Attempt.Close] completes them.
func (a *Attempt) Requeue() *Changes {
	c := a.Success.set.Change()
	c.startDraining(a.Key.Key)
	c.changeFor(a.Key.Key).key.Queued++
	return c
}

// Close closes the dead letter and its redrive item in c. Unless the message is delivered, it waits behind another one.
func (a *Attempt) Close(c *Changes, delivered bool) {
	state, outcome := "applied", ItemSucceeded
	if !delivered {
		state, outcome = "behind", ItemFailed
	}
	c.closeAs(state, a.DeadLetter, a.At)
	a.endItem(c, outcome)
}

func (a *Attempt) endItem(c *Changes, outcome string) {
	if a.Redriven {
		c.Begin(*a.item, a.At)
	}
	if a.item != nil {
		c.End(*a.item, outcome, a.At)
	}
}

// Task is one step for a blocked key: a redrive item if Item is set, and otherwise a retry or a drain of Key.
type Task struct {
	Key  BlockedKey
	Item *RedriveItem
	skip bool // the item's dead letter is no longer open
}

// Retrier chooses the next retry, redrive or drain of one segment, has a [Deliverer] perform it, and records the
// result. It lasts for one lease term and is not safe for concurrent use.
type Retrier struct {
	Set *Set
	DB  pgsql.DB
	// Segment has the partitions from First to Last.
	Segment, First, Last int
	Policy               retry.Policy
	Budget               *retry.Budget
	// Clock decides when keys are due. Nil means [time.Now].
	Clock func() time.Time
	// Unchanged reports that no redrive is running and the set is current. It is cheaper than a poll.
	Unchanged func() bool
	// CheckRevision returns an error if the segment's stored parked_rev shows that the set is stale.
	CheckRevision func(stored int64) error

	nextPoll   time.Time
	noRedrives bool          // the last poll found none running
	wasBlocked bool          // a key has been blocked since the last poll, so a redrive may have been created
	items      []RedriveItem // from the last poll
	lastNow    time.Time     // see LimitDelays
	hasTenants *bool         // nil until tenantOf has asked the store
}

// Now returns the time of the retrier's clock.
func (r *Retrier) Now() time.Time {
	if r.Clock != nil {
		return r.Clock()
	}
	return time.Now()
}

// Schedule dates a failure and sets its next attempt, unless the failure is permanent or round is the last attempt.
func (r *Retrier) Schedule(f Failure, round int) Failure {
	f.At = r.Now()
	if f.Kind != eventstore.Permanent && !r.Policy.Exhausted(round) || tenancy.MustWait(f.Err) { // the wait can outlast any policy
		f.Due = f.At.Add(r.Policy.Delay(round, nil))
	}
	return f
}

// Active reports whether a key is blocked or a redrive may be running.
func (r *Retrier) Active() bool { return r.Set.Len() > 0 || r.wasBlocked || !r.noRedrives }

// UntilRedrive returns the time until the next poll or the next redrive item, whichever is due first.
func (r *Retrier) UntilRedrive() time.Duration {
	wait := time.Until(r.nextPoll)
	if len(r.items) > 0 {
		wait = min(wait, r.items[0].Due.Sub(r.Now()))
	}
	return wait
}

// WakeAt returns the real time at which the next key is due, but no later than after limit.
func (r *Retrier) WakeAt(limit time.Duration) time.Time {
	if at, ok := r.Set.nextDue(); ok {
		limit = min(limit, at.Sub(r.Now()))
	}
	if r.Clock != nil {
		limit = min(limit, customClockWait)
	}
	return time.Now().Add(max(limit, MinWait))
}

// LimitDelays caps all delays at the policy's maximum, on its first call and after the clock was set back. Otherwise a
// clock that was ahead, here or at a previous owner, would delay retries until the real time has caught up.
func (r *Retrier) LimitDelays() {
	now := r.Now().Round(0)
	if r.lastNow.IsZero() || now.Before(r.lastNow.Add(-time.Second)) {
		r.Set.capDueTimes(now.Add(r.Policy.WithDefaults().Cap))
	}
	r.lastNow = now
}

// Next returns the next task that is due, and false if there is none. Redrive items come first.
func (r *Retrier) Next(ctx context.Context) (task Task, ok bool, err error) {
	if task, err = r.nextItem(ctx); err != nil || task.Item != nil {
		return task, err == nil, err
	}
	task.Key, ok = r.Set.firstDue(r.Now())
	return task, ok, nil
}

// RedriveDue reports whether [Retrier.Next] would return a redrive item.
func (r *Retrier) RedriveDue(ctx context.Context) (bool, error) {
	task, err := r.nextItem(ctx)
	if task.Item != nil {
		r.postponeItem(*task.Item, r.Now())
	}
	return task.Item != nil, err
}

// nextItem removes the next due item from the list. An item that is already running needs no task, because it ends
// with the retries of its key.
func (r *Retrier) nextItem(ctx context.Context) (Task, error) {
	now := r.Now()
	if err := r.poll(ctx, now); err != nil {
		return Task{}, err
	}
	for len(r.items) > 0 && !r.items[0].Due.After(now) {
		item := r.items[0]
		r.items = r.items[1:]
		key, blocked := r.Set.Get(item.Key)
		open := blocked && key.State != Draining && !item.Position.IsZero() && !item.Position.Before(key.First)
		switch {
		case !open, item.Begun && key.State == Parked: // an operator has changed the dead letter
			return Task{Item: &item, skip: true}, nil
		case !item.Begun:
			return Task{Item: &item}, nil
		}
		r.Set.byKey[item.Key].item = &item
	}
	return Task{}, nil
}

// poll reloads the redrive items, at most once per [PollInterval] and only while the retrier is active.
func (r *Retrier) poll(ctx context.Context, now time.Time) error {
	blocked := r.Set.Len() > 0
	r.wasBlocked = r.wasBlocked || blocked
	if !r.Active() || time.Now().Before(r.nextPoll) {
		return nil
	}
	r.nextPoll, r.wasBlocked = backoff.NextTick(time.Now(), PollInterval), blocked
	if r.noRedrives && r.Unchanged() {
		return nil
	}
	poll, err := PollRedrives(ctx, r.DB, r.Set.owner, r.Segment, r.First, r.Last, now)
	if err != nil {
		return causeOr(ctx, err)
	}
	if err := r.CheckRevision(poll.ParkedRev); err != nil {
		return err
	}
	r.noRedrives, r.items = !poll.Running, poll.Items
	return nil
}

func (r *Retrier) postponeItem(item RedriveItem, at time.Time) {
	item.Due = at
	r.items = append([]RedriveItem{item}, r.items...)
}

// Run performs a task. It reports false if the retry budget or the task's redrive does not allow the task yet.
func (r *Retrier) Run(ctx context.Context, task Task, d Deliverer) (ran bool, err error) {
	now := r.Now()
	switch {
	case task.skip:
		c := r.Set.Change()
		c.End(*task.Item, ItemSkipped, now)
		return true, d.CommitChanges(c)
	case task.Item != nil:
		may, retryAt, err := mayBegin(ctx, r.DB, r.Set.owner, *task.Item, now)
		if !may {
			if !retryAt.IsZero() {
				r.postponeItem(*task.Item, retryAt)
			}
			return false, causeOr(ctx, err)
		}
		task.Key, _ = r.Set.Get(task.Item.Key)
	case task.Key.State == Draining:
		return true, r.drain(task.Key, d)
	default:
		tenant, err := r.tenantOf(ctx, task.Key.Key)
		if err != nil {
			return false, err
		}
		if ok, wait := r.Budget.AllowTenantRetry(now, tenant); !ok {
			r.Set.Postpone(task.Key.Key, now.Add(wait))
			return false, nil
		}
	}
	return true, r.retry(ctx, task.Key, task.Item, d)
}

// tenantOf returns the tenant of a key, or "". In a store without tenants, a key can only look like that of a tenant.
func (r *Retrier) tenantOf(ctx context.Context, k Key) (string, error) {
	tenant := tenancy.OfKey(k.PartitionKey)
	if tenant == "" {
		return "", nil
	}
	if r.hasTenants == nil {
		var has bool
		if err := r.DB.QueryRow(ctx, r.Set.owner.sql("SELECT "+tenantsql.HasTenantsSQL)).Scan(&has); err != nil {
			return "", causeOr(ctx, err)
		}
		r.hasTenants = &has
	}
	if !*r.hasTenants {
		return "", nil
	}
	return tenant, nil
}

// retry delivers the dead letter of a key again. An item starts a new round of attempts.
func (r *Retrier) retry(ctx context.Context, key BlockedKey, item *RedriveItem, d Deliverer) error {
	letter, err := ReadDeadLetter(ctx, r.DB, r.Set.owner, key.Key)
	switch {
	case errors.Is(err, ErrNotOpen): // if an operator has closed it, the fence rejects this commit
		c := r.Set.Change()
		c.startDraining(key.Key)
		return d.CommitChanges(c)
	case err != nil:
		return causeOr(ctx, err)
	}
	a := &Attempt{
		Key: key, DeadLetter: letter, Redriven: item != nil, Round: letter.Round + 1, At: r.Now(), Success: r.Set.Change(),
		Releases: key.Queued == 0 && !key.Last.After(letter.Message.Position),
	}
	if a.Redriven {
		a.Round = 1
	} else {
		item = r.Set.byKey[key.Key].item
	}
	a.Success.CloseDeadLetter(letter, a.At)
	if a.Releases {
		a.Success.Release(key.Key)
	}
	a.item = item
	a.endItem(a.Success, ItemSucceeded)

	f, err := d.Deliver(a)
	switch {
	case errors.Is(err, ErrPostpone):
		r.Set.Postpone(key.Key, a.At)
		if a.Redriven {
			r.postponeItem(*item, a.At)
		}
		return nil
	case f == nil:
		return err
	case tenancy.MustWait(f.Err) && !a.Redriven:
		r.Set.Postpone(key.Key, f.At.Add(backoff.Jitter(waitPoll)))
		return nil
	}
	c := r.Set.Change()
	if a.Redriven {
		c.Begin(*item, a.At)
	}
	c.Failed(letter, *f, a.Redriven)
	if item != nil && f.Due.IsZero() {
		c.End(*item, ItemFailed, a.At)
	}
	return commitFailure(d, c, *f, letter.Attempts+1)
}

// drain delivers one page of a key's queue. A message that fails leaves the queue and becomes the key's dead letter.
func (r *Retrier) drain(key BlockedKey, d Deliverer) error {
	c, f, err := d.Drain(key)
	if f == nil {
		return err
	}
	c.Advance(key.Key, eventstore.Position{}, 1)
	c.Park(*f)
	return commitFailure(d, c, *f, 1)
}

func commitFailure(d Deliverer, c *Changes, f Failure, attempt int) error {
	if err := d.CommitChanges(c); err != nil {
		return err
	}
	d.ReportFailure(f, attempt)
	return nil
}

// causeOr replaces the error of a query with the reason why ctx has ended, if it has.
func causeOr(ctx context.Context, err error) error {
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}
