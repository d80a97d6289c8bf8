package projection

import (
	"context"
	"errors"
	"fmt"

	"github.com/daybook-go/daybook/internal/projection/standby"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// polledServer describes the server that answered a wait's latest poll.
type polledServer struct {
	id          string // see [standby.ServerSQL]
	standby     bool
	otherEpoch  bool // the store's epoch is not the token's
	needsReplay bool // an inline projection has reached the token if the server has its commits
}

// pinnedRead is the connection on which a wait has succeeded, and on which its read must run.
type pinnedRead struct {
	db      Querier
	server  string
	release func()
}

// pollOneServer is [tokenWait.pollReplayed] on one connection of db. If the token is reached and a read follows, it
// leaves that connection in q.pinned. last is the result of the previous poll.
func (q *tokenWait) pollOneServer(ctx context.Context, db Querier, last *laggard) (behind *laggard, err error) {
	conn, release, err := standby.Pin(ctx, db, q.inTx)
	if err != nil {
		return nil, fmt.Errorf("projection: wait: %w", pgsql.MarkOutage(err))
	}
	defer func() {
		if q.pinned.db == nil {
			release()
		}
	}()
	switch behind, err = q.pollReplayed(ctx, conn); {
	case standby.MayRepeat(db, err):
		return last, nil
	case err != nil:
		return nil, standby.MarkOutage(err)
	case behind != nil:
		behind.standby = q.server.standby
	case q.reading:
		q.pinned = pinnedRead{conn, q.server.id, release}
	}
	return behind, nil
}

// pollReplayed is [tokenWait.poll] for a server that may be a standby. It turns an error that further replay may
// remove into a reason to wait.
func (q *tokenWait) pollReplayed(ctx context.Context, db Querier) (*laggard, error) {
	*q.server = polledServer{}
	behind, err := q.poll(ctx, db)
	if q.server.otherEpoch {
		if moved, failure := q.followMove(ctx, db); failure != nil {
			return nil, fmt.Errorf("projection: wait: %w", pgsql.MarkOutage(failure))
		} else if moved {
			return q.pollReplayed(ctx, db)
		}
	}
	early := &laggard{name: q.refs[0].Name, version: q.refs[0].Version}
	if q.server.standby && q.server.otherEpoch {
		if ended, failure := standby.EpochEnded(ctx, db, q.store, q.token); failure != nil {
			err = fmt.Errorf("projection: wait: %w", pgsql.MarkOutage(failure))
		} else if !ended {
			early.cause = errors.New("the standby does not know the token's epoch")
			return early, nil
		}
		return nil, err
	}
	refused := q.server.standby && isRefusal(err)
	if !refused && (err != nil || !q.server.needsReplay) {
		return behind, err
	}
	failure := q.replay.Check(ctx, db, q.store, q.token)
	var backlog, backlogKnown bool
	if failure == nil && refused && q.replay.Stored {
		backlog, backlogKnown, failure = standby.HasBacklog(ctx, db, q.store)
	}
	switch {
	case failure != nil:
		return nil, fmt.Errorf("projection: wait: %w", pgsql.MarkOutage(failure))
	case refused && (!q.replay.Stored || backlog):
		early.cause = err
		return early, nil
	case !refused && q.replay.Server != q.server.id:
		return behind, nil
	}
	behind, err = q.poll(ctx, db) // the first poll may have preceded the replay
	if refused && !backlogKnown && isRefusal(err) {
		err = fmt.Errorf("%w (this standby hides its lag, so the primary may have a newer state)", err)
	}
	return behind, err
}

// isRefusal reports whether err describes a state of a projection that an operator or a deployment can end.
func isRefusal(err error) bool {
	return errors.Is(err, ErrParked) || errors.As(err, new(*StoppedError)) || errors.As(err, new(*NotInstalledError)) ||
		errors.As(err, new(*RebuildingError))
}
