package fair

import (
	"slices"
	"time"

	"github.com/daybook-go/daybook/internal/command/dispatch/limits"
	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
)

const (
	// horizon is how long before its start a command may be claimed, if a rate delays it.
	horizon = 20 * time.Millisecond
	// maxPlanned limits the lines that one plan considers.
	maxPlanned = 256
	// maxFollowers limits the later commands of their keys that one plan claims.
	maxFollowers = 1000
)

// Plan returns what to claim from the table: the commands that [Board.Next] would start soon if all were in memory. It
// considers only the lines that runs accepts. wait is the time after which a plan may want more.
func (b *Board[T]) Plan(runs func(*Line[T]) bool) (wants []queue.Want, wait time.Duration) {
	now := b.cfg.Now()
	wait = Never
	b.Starved = false
	var lines, limited []*Line[T]
	for _, lane := range b.Lanes {
		for i := range lane.Lines {
			l := &lane.Lines[i]
			if len(l.items) == 0 && (l.DueAt.IsZero() || !runs(l)) {
				continue
			}
			in := b.laneDelay(l, now) - horizon
			if lane.Open() && l.Kind != queue.Check && !b.Halted && !lane.Suspended && !b.Paused[lane.Type] {
				in = lane.ProbeAt.Sub(now)
			} else if l.Kind == queue.Retry {
				in = max(in, lane.RetriesAt.Sub(now))
			}
			if len(l.items) == 0 {
				in = max(in, l.DueAt.Sub(now))
			}
			if in <= 0 && b.seatOf(l) != nil {
				limited = append(limited, l)
				if in = b.limitDelay(l); !lane.Open() {
					in -= horizon
				}
			}
			if in > 0 {
				wait = min(wait, in)
			} else {
				lines = append(lines, l)
				b.Starved = b.Starved || l.HasDue(now)
			}
		}
	}
	b.reportLimited(limited)
	if len(lines) > maxPlanned {
		slices.SortFunc(lines, b.compare)
		lines = lines[:maxPlanned]
	}
	starts, full := b.simulate(lines, now)
	for _, l := range lines {
		if want, ok := b.want(l, starts[l], now); ok && runs(l) {
			if want.Probe > 0 {
				wants = append(wants, l.Lane.searches(now)...)
			}
			wants = append(wants, want)
		}
	}
	keys := 0
	for _, w := range wants {
		keys += w.Keys
	}
	for i := range wants {
		wants[i].Followers = min(wants[i].Followers, maxFollowers/keys)
	}
	return wants, min(wait, full)
}

// simulate returns how many commands of each line would start within the horizon, and when to ask again.
func (b *Board[T]) simulate(lines []*Line[T], now time.Time) (starts map[*Line[T]]int, wait time.Duration) {
	starts = map[*Line[T]]int{}
	wait = Never
	var undo []func()
	planned := map[*limits.Seat]limits.Extra{}
	paced := map[*Lane[T]]int{}
	for lines = slices.Clone(lines); len(lines) > 0; {
		l := slices.MinFunc(lines, b.compare)
		lane := l.Lane
		seat := b.seatOf(l)
		ok := (starts[l] < len(l.items) || l.HasDue(now)) && b.hasRoom(l, false)
		if ok && l.Kind != queue.Check {
			var in time.Duration
			if seat != nil && time.Duration(planned[seat].All)*min(seat.Interval(), time.Hour) > horizon {
				in = Never
			} else if seat != nil {
				in = seat.PlaceDelay(lane.Tenant, planned[seat])
			}
			if lane.Open() && (paced[lane] > 0 || l != lane.probeLine(now)) || time.Duration(paced[lane])*lane.pace(time.Now()) > horizon {
				in = Never
			}
			if ok = in == 0; !ok {
				wait = min(wait, in)
			}
		}
		if !ok {
			lines = slices.DeleteFunc(lines, func(other *Line[T]) bool { return other == l })
			continue
		}
		turn, lineTurn, tenantTurn := b.turn, l.turn, lane.tenant.turn
		placed := b.hasPlace(l)
		b.count(l, placed, 1)
		if seat != nil {
			extra := planned[seat]
			extra.Add(lane.Tenant)
			planned[seat] = extra
		}
		if l.Kind != queue.Check {
			paced[lane]++
		}
		starts[l]++
		undo = append(undo, func() {
			b.count(l, placed, -1)
			b.turn = turn
			l.turn = lineTurn
			lane.tenant.turn = tenantTurn
		})
	}
	for _, step := range slices.Backward(undo) {
		step()
	}
	return starts, wait
}

// want returns the claim for a line of which some commands would start. While the commands of a lane finish quickly, as
// many more are claimed in advance, so that no worker waits for the database. While they are set aside, twice as many are.
func (b *Board[T]) want(l *Line[T], starts int, now time.Time) (want queue.Want, ok bool) {
	lane := l.Lane
	want = queue.Want{LineOf: l.ID(), From: l.From, Keys: starts - len(l.items)}
	seat := b.seatOf(l)
	switch {
	case !l.HasDue(now):
		return want, false
	case l.Kind == queue.Check:
	case lane.Open():
		if want.Keys > 0 {
			lane.chooseProbe(&want)
		}
		return want, want.Keys > 0
	case lane.pace(time.Now()) > 0 || seat != nil && seat.Interval() > horizon:
	default:
		want.Keys += min(lane.quick, b.cfg.Workers)
		lane.quick = 0
		if l.Kind != queue.Retry && seat == nil {
			want.Followers = b.cfg.Lead
		}
	}
	if want.Keys > 0 && l.Kind != queue.Check {
		want.Keys += lane.takeSifted()
	}
	return want, want.Keys > 0
}

// chooseProbe makes want the next probe of an open lane.
func (lane *Lane[T]) chooseProbe(want *queue.Want) {
	want.Probe = ProbeEvery
	want.Newest = lane.probes%2 == 0
	if lane.declared {
		want.Keys += lane.takeSifted() // only one of them starts
	}
}

// searches returns the probes that look for a key unlike the failed ones, if it is time. They share a claim with the
// ordinary probe, and the table grants only the first that finds a command.
func (lane *Lane[T]) searches(now time.Time) (wants []queue.Want) {
	unlike := lane.stems.search(lane.probes)
	if lane.declared || len(unlike) == 0 {
		return nil
	}
	for i := range lane.Lines {
		if l := &lane.Lines[i]; l.Kind != queue.Check && l.HasDue(now) {
			wants = append(wants, queue.Want{LineOf: l.ID(), From: l.From, Keys: 1, Probe: ProbeEvery, Unlike: unlike})
		}
	}
	return wants
}

// NoteProbe records the table's answer to want, one of the wants of a plan. A granted command may then start.
//
// Only a granted probe uses up a search or a turn. The table refuses a probe that another process has taken, and one
// that is early, as it is after each slow survey. The lane then waits for the next survey: the line looks empty until
// then, so the probe would go to the retries.
func (lane *Lane[T]) NoteProbe(want queue.Want, granted bool, plan []queue.Want, now time.Time) {
	lane.ProbeAt = now.Add(want.Probe)
	if !granted {
		return
	}
	lane.probing = true
	if slices.ContainsFunc(plan, func(w queue.Want) bool { return w.Lane == want.Lane && w.Unlike != nil }) {
		lane.stems.searchAt = lane.probes + searchEvery
	}
	if want.Unlike == nil {
		lane.probes++
	}
}

// probeLine returns the line from which an open lane takes its next probe. Three of four probes have had no attempt, and
// two of those are the newest commands, so that poison commands cannot keep the breaker open.
func (lane *Lane[T]) probeLine(now time.Time) *Line[T] {
	order := []queue.Line{queue.Urgent, queue.Normal, queue.Bulk, queue.Retry}
	if lane.probes%4 == 3 {
		slices.Reverse(order)
	}
	for _, kind := range order {
		if l := &lane.Lines[kind]; l.HasDue(now) {
			return l
		}
	}
	return nil
}
