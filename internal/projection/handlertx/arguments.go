package handlertx

import "github.com/daybook-go/daybook/internal/base/roundtrip"

// QueueCopies is [Session.Queue] for arguments that the caller may change afterwards. pgx encodes them only when it sends
// the statement, so a statement with an argument that cannot be copied is sent at once.
func (s *Session) QueueCopies(sql string, args []any) {
	copied, mayWait := make([]any, len(args)), true
	for i, arg := range args {
		var ok bool
		copied[i], ok = roundtrip.Detach(arg)
		mayWait = mayWait && ok
	}
	if s.Queue(sql, copied); !mayWait {
		s.Flush()
	}
}
