package importer

import "github.com/daybook-go/daybook/eventstore"

// LeftOut is what the calls of an import remember of the streams that they leave out.
type LeftOut struct {
	From   map[eventstore.StreamID]eventstore.Version // also of a chunk that has not committed
	Listed map[eventstore.StreamID]bool
}
