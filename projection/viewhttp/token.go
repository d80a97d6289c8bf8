package viewhttp

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/readtoken"
	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/command/tokens"
)

// tokenTimeout is below the heartbeat, which begins the response.
const tokenTimeout = 10 * time.Second

// sentTokens implements [readtoken.Request] for the Consistency-Token headers of a request.
type sentTokens struct {
	tokens []eventstore.Token
	report func(error)
}

// withTokens returns r with a context whose reads wait for its tokens. It reports false if they are invalid.
func withTokens(r *http.Request, report func(error)) (*http.Request, bool) {
	var all []eventstore.Token
	for _, token := range tokens.InHeader(r.Header.Values("Consistency-Token")) {
		var ok bool
		if all, ok = tokens.Join(all, token, tokens.MaxEpochs); !ok || token.IsZero() {
			return r, false
		}
	}
	if len(all) == 0 {
		return r, true
	}
	return r.WithContext(readtoken.With(r.Context(), sentTokens{all, report})), true
}

func (s sentTokens) Tokens() []eventstore.Token { return s.tokens }
func (sentTokens) IsOwn(eventstore.Token) bool  { return false }
func (sentTokens) NoteOwnWait(string)           {} // the stream waits, whatever the key function has done

func (s sentTokens) Await(ctx context.Context, read readtoken.Read) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, tokenTimeout)
	defer cancel()
	for _, token := range s.tokens {
		err := read.Wait(ctx, token)
		behind, isBehind := errors.AsType[*readtoken.Behind](err)
		switch {
		case errors.Is(err, readtoken.ErrDenied):
			s.report(err)
			return false, nil
		case isBehind && read.Lenient && behind.Reason != readtoken.Stopped:
			return false, nil
		case err != nil:
			return false, err
		}
	}
	return true, nil
}

// isUnknownToken reports whether err says that a token is not in the log, so that reconnecting with it cannot help.
func isUnknownToken(err error) bool {
	history, ok := errors.AsType[*eventstore.HistoryError](err)
	return ok && sentinel.IsTokenRemedy(history.Remedy)
}
