package commandhttp

import (
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/app/instrument"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/covered"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/command/tokens"
)

// carried holds the tokens of a request for a command or an operation. The token of the response covers them, so that a
// client needs to keep only the newest.
type carried struct {
	sent []eventstore.Token // one for each epoch
	done covered.Set        // what the request's own command has done
}

// takeTokens parses the tokens of a request that none of them may fail.
func (req *request) takeTokens() {
	var err error
	if req.carried.sent, err = req.api.cfg.Tokens.parse(req.r.Header, req.hasTenant(), tokens.MaxEpochs); err != nil {
		req.reportDropped()
	}
}

func (req *request) hasTenant() bool { return tenancy.From(req.r.Context()) != "" }

// nextToken returns a token that covers own, which may be zero, and the usable tokens of the request. Use only its text.
//
// The marks that the client has sent move up to the end of own. Otherwise a position that a failover has lost would stay
// in the client's token, and fail all its reads.
func (req *request) nextToken(own eventstore.Token) eventstore.Token {
	req.api.noteReached(own)
	if len(req.carried.sent) == 0 {
		return tokens.Shorten(own)
	}
	store := req.storeOf(own)
	earlier, others := req.sortTokens(store)
	if len(others) > 0 && req.hasTenant() && store.Partitions > 0 {
		// The tenant may have moved here. Its events then have other partitions, and positions before the end of this log.
		end, known := req.logEnd(store, own, tokens.Unlimited)
		if !known && own.IsZero() {
			return own // the client keeps what it has
		}
		earlier, _ = earlier.Merge(tokens.Everywhere(store.Epoch, store.Partitions, end, tokens.Streams(others...)))
	} else if len(others) > 0 {
		req.reportDropped()
	}
	end, known := req.logEnd(store, own, tokens.End(earlier))
	if !known {
		end = tokens.Unlimited
	}
	passed, rest := splitPassed(earlier, own)
	merged, _ := own.Merge(passed) // cannot fail within an epoch
	merged, _ = merged.Merge(tokens.Clamp(rest, tokens.End(own), end))
	return tokens.Shorten(merged)
}

// splitPassed separates the marks of earlier that own has reached in their partitions. They need not move, so a repeated
// request that carries the token of its first response gets that token again.
func splitPassed(earlier, own eventstore.Token) (passed, rest eventstore.Token) {
	reached := map[int]eventstore.Position{}
	for _, m := range own.Marks() {
		reached[m.Partition] = m.Position
	}
	var behind, others []eventstore.Mark
	for _, m := range earlier.Marks() {
		if m.Position.After(reached[m.Partition]) {
			others = append(others, m)
		} else {
			behind = append(behind, m)
		}
	}
	return eventstore.MakeToken(earlier.Epoch(), behind...), eventstore.MakeToken(earlier.Epoch(), others...)
}

// tokenStore is the store to which the token of a response belongs. Partitions is 0 if it is unknown.
type tokenStore struct {
	Tokens
	app *instrument.App // nil unless it is the store of the bus's App
}

func (req *request) storeOf(own eventstore.Token) tokenStore {
	store := tokenStore{Tokens: req.api.cfg.Tokens}
	if app := instrument.OfBus(req.api.cfg.Bus); app != nil {
		store = tokenStore{Tokens{app.Epoch(), app.Partitions()}, app}
	}
	switch {
	case !own.IsZero() && own.Epoch() != store.Epoch:
		return tokenStore{Tokens: Tokens{Epoch: own.Epoch()}}
	case store.Epoch == uuid.Nil:
		return tokenStore{Tokens: Tokens{Epoch: req.carried.sent[0].Epoch()}}
	}
	return store
}

// sortTokens returns the request's token of a store, without the partitions that the store lacks, and its other tokens.
func (req *request) sortTokens(store tokenStore) (earlier eventstore.Token, others []eventstore.Token) {
	for _, token := range req.carried.sent {
		switch {
		case token.Epoch() != store.Epoch:
			others = append(others, token)
		case store.hasValidPartitions(token):
			earlier = token
		default:
			req.reportDropped()
			valid := slices.DeleteFunc(slices.Clone(token.Marks()), func(m eventstore.Mark) bool { return m.Partition >= store.Partitions })
			earlier = eventstore.MakeToken(store.Epoch, valid...)
		}
	}
	return earlier, others
}

// logEnd returns a position that the log has reached. If known is set, that is at least want, or else no commit before
// the request has a higher one. It asks the store only if the command has stored nothing now, and this process has
// never seen a position as high as want.
func (req *request) logEnd(store tokenStore, own eventstore.Token, want int64) (end int64, known bool) {
	end = tokens.End(own)
	fresh := slices.ContainsFunc(req.carried.done.Parts(), func(p covered.Part) bool { return p.Fresh && p.Token.Epoch() == store.Epoch })
	if want <= end || fresh && end > 0 {
		return end, true
	}
	if store.app == nil {
		return end, false
	}
	if seen := req.api.reached.Load(); want <= seen {
		return seen, true
	}
	ctx, cancel := context.WithTimeout(req.r.Context(), req.api.cfg.Patience)
	defer cancel()
	head, err := store.app.HeadToken(ctx)
	req.api.noteReached(head)
	return max(end, tokens.End(head)), err == nil
}

// headToken returns a token for the whole log of the App's store, or the zero token if that cannot be read.
func (req *request) headToken() (head eventstore.Token) {
	if app := instrument.OfBus(req.api.cfg.Bus); app != nil {
		ctx, cancel := context.WithTimeout(req.r.Context(), req.api.cfg.Patience)
		defer cancel()
		head, _ = app.HeadToken(ctx)
	}
	return head
}

// noteReached remembers the end of a token that the App's store has issued.
func (a *API) noteReached(token eventstore.Token) {
	if app := instrument.OfBus(a.cfg.Bus); app == nil || app.Epoch() != token.Epoch() {
		return
	}
	for end := tokens.End(token); ; {
		if seen := a.reached.Load(); end <= seen || a.reached.CompareAndSwap(seen, end) {
			return
		}
	}
}

// writeToken sets the token of a response. own is that of the command, or zero.
func (req *request) writeToken(h http.Header, own eventstore.Token) {
	if token := req.nextToken(own); !token.IsZero() {
		h.Set(TokenHeader, token.String())
	}
}

// withNextToken extends the token of a successful operation to those of the request.
func (req *request) withNextToken(op bus.Operation) bus.Operation {
	if op.State == bus.OperationDone {
		op.Token = req.nextToken(op.Token)
	}
	return op
}

// reportDropped logs an unusable token, at most hourly for each route. It is the client's fault, or follows a restore.
func (req *request) reportDropped() {
	if count, due := req.api.dropped.add(req.r.Pattern, time.Now()); due {
		req.api.cfg.Logger.Info("a request continued without a Consistency-Token that is malformed or of another history", "route", req.r.Pattern, "count", count)
	}
}
