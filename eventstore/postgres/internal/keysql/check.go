package keysql

import (
	"fmt"

	"github.com/daybook-go/daybook/eventstore"
)

// Check validates the arguments of a read.
func Check(key string, partition, partitions, limit int) error {
	switch {
	case key == "":
		return &eventstore.InvalidError{Field: "sequence", Reason: "is empty", Remedy: "give the partition key of an event"}
	case partition < 0 || partition >= partitions:
		return &eventstore.InvalidError{
			Field: "partition", Value: fmt.Sprint(partition), Reason: fmt.Sprintf("is not one of the store's %d", partitions), Remedy: "give the partition of the key",
		}
	case limit < 1:
		return &eventstore.InvalidError{Field: "limit", Value: fmt.Sprint(limit), Reason: "is below 1", Remedy: "ask for at least one event"}
	}
	return nil
}
