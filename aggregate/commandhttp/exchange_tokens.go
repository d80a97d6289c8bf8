package commandhttp

import (
	"context"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/covered"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/joined"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/readtoken"
	"github.com/daybook-go/daybook/internal/command/tokens"
)

// pendingWork is what a command has done in the handler's transaction. Its positions reach the log only with the commit,
// which no driver reports, so the exchange asks the database whenever it needs the token.
type pendingWork struct {
	tx    joined.Tx
	done  *covered.Set
	token eventstore.Token
}

// settle notes the pending work that has committed, and drops that which was rolled back. The caller holds x.mu.
func (x *exchange) settle() {
	if len(x.pending) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(x.req.r.Context(), x.req.api.cfg.Patience)
	defer cancel()
	var open joined.Tx
	var committed []eventstore.Token
	x.pending = slices.DeleteFunc(x.pending, func(p pendingWork) bool {
		if p.tx.Is(open) {
			return false
		}
		fate, err := p.tx.Fate(ctx)
		switch {
		case err != nil, fate == joined.Committed: // a token that covers too much is safer than one that covers too little
			p.done.PassTo(&x.req.carried.done)
			committed, _ = tokens.Join(committed, p.token, tokens.MaxEpochs)
		case fate == joined.Open:
			open = p.tx
			return false
		}
		return true
	})
	for _, token := range committed {
		x.reads.extend(x.withinLog(token))
	}
}

// awaitsCommit reports whether the token of the response depends on a transaction that is still open.
func (x *exchange) awaitsCommit() bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.hasBegun() || x.replaced {
		return false
	}
	x.settle()
	return len(x.pending) > 0
}

// withinLog lowers the positions of token that the log has not reached. A savepoint may have undone a write of a
// committed transaction, and a transaction may have read events that it then rolled back.
func (x *exchange) withinLog(token eventstore.Token) eventstore.Token {
	if !x.usedTx || token.IsZero() {
		return token
	}
	if end, known := x.req.logEnd(x.req.storeOf(token), eventstore.Token{}, tokens.End(token)); known {
		return tokens.Clamp(token, 0, end)
	}
	return token
}

// responseToken returns a token for the request's own tokens and for all that the handler has done in the API's store, or
// else in the first store it has used. It includes pending work if mayCommit is set. The caller holds x.mu.
func (x *exchange) responseToken(mayCommit bool) eventstore.Token {
	x.direct.PassTo(&x.req.carried.done)
	var own eventstore.Token
	for i, part := range x.req.carried.done.Parts() {
		if i == 0 || x.req.api.isOwn(part.Token) {
			own = part.Token
		}
	}
	token := x.req.nextToken(x.withinLog(own))
	if !mayCommit || len(x.pending) == 0 {
		return token
	}
	token, _ = eventstore.ParseToken(token.String())
	for _, p := range x.pending {
		for _, part := range p.done.Parts() {
			if merged, err := token.Merge(part.Token); err == nil {
				token = merged
			}
		}
	}
	return tokens.Shorten(token)
}

// exchangeReads implements [readtoken.Request] for a handler behind the middleware.
type exchangeReads struct {
	*tokenReads
	x *exchange
}

// Tokens includes those of the transactions that the handler has committed by now.
func (r exchangeReads) Tokens() []eventstore.Token {
	r.x.mu.Lock()
	defer r.x.mu.Unlock()
	r.x.settle()
	return r.tokenReads.Tokens()
}

func (r exchangeReads) Await(ctx context.Context, read readtoken.Read) (bool, error) {
	if len(r.Tokens()) == 0 {
		return false, nil
	}
	reached, err := r.tokenReads.Await(ctx, read)
	r.x.mu.Lock()
	defer r.x.mu.Unlock()
	if r.x.mayBeBypassed() {
		r.writeHeaders(r.x.header)
	}
	return reached, err
}
