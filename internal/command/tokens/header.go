package tokens

import (
	"iter"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/eventstore"
)

const (
	// MaxEpochs limits the waits of one request. A tenant has an epoch for each shard that it has been on.
	MaxEpochs = 8
	// maxMarks limits the work for one header, in which a short token can stand for thousands of marks.
	maxMarks = 1 << 18
)

// InHeader yields the text and the token of each value in the lines of a header, which separate their values by commas.
// The token is zero if the text is malformed, or if the header is too large. Empty values are skipped.
func InHeader(lines []string) iter.Seq2[string, eventstore.Token] {
	return func(yield func(string, eventstore.Token) bool) {
		marks := 0
		for text := range strings.SplitSeq(strings.Join(lines, ","), ",") {
			if text = strings.TrimSpace(text); text == "" {
				continue
			}
			var token eventstore.Token
			if marks < maxMarks {
				token, _ = eventstore.ParseToken(text)
				marks += len(token.Marks())
			}
			if !yield(text, token) {
				return
			}
		}
	}
}

// Join merges token into a list with one token for each epoch. It reports false, and leaves the list as it is, if that
// would take more than limit epochs.
func Join(all []eventstore.Token, token eventstore.Token, limit int) (_ []eventstore.Token, ok bool) {
	switch i := slices.IndexFunc(all, func(other eventstore.Token) bool { return other.Epoch() == token.Epoch() }); {
	case i >= 0:
		all[i], _ = all[i].Merge(token) // cannot fail within an epoch
	case len(all) >= limit:
		return all, false
	default:
		all = append(all, token)
	}
	return all, true
}
