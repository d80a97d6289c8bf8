package outbox

import "github.com/ThreeDotsLabs/watermill/message"

// PartitionKey returns the key by which a broker must order msg: the number of its partition in the store. Pass the
// function to a Watermill marshaler that needs a partition key or a message group. It ignores the topic.
//
// The key is the partition rather than the stream because consumers detect gaps per partition. All messages of a
// partition must therefore reach the same consumer. A broker may combine the store's partitions, but must not split
// them.
//
// If msg was not published by a [Relay], the error is a [*HeaderError]. PartitionKey is safe for concurrent use.
func PartitionKey(_ string, msg *message.Message) (string, error) {
	d := decoder{msg: msg}
	d.number(HeaderPartition, 0, 1<<31-1)
	return msg.Metadata[HeaderPartition], d.err
}
