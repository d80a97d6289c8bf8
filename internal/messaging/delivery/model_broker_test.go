package delivery_test

// This file models the broker, which has partitioned queues for each group. By default it loses, duplicates and
// reorders messages, and has outages. A perfect broker delivers every key in order.

const modelBrokerPartitions = 3

type modelBroker struct {
	run    *modelRun
	dead   bool
	queues map[string]*[modelBrokerPartitions][]modelEnvelope // by group
}

// publish reports whether the broker accepted a message. The broker may still lose an accepted message, or deliver a
// rejected one.
func (b *modelBroker) publish(e modelEnvelope) (taken bool) {
	run := b.run
	if !e.head && !e.skip && run.rejected[e.content] {
		if !run.chance(20) {
			return false
		}
		run.note("the broker rejects %v but delivers it", e)
		b.deliver(e)
		return false
	}
	b.deliver(e)
	return true
}

func (b *modelBroker) deliver(e modelEnvelope) {
	run := b.run
	b.deliverInboxes(e)
	key := e.partition
	if run.rules.keyIsStream {
		key = e.stream + e.stream/modelPartitions // spreads one store partition over several broker partitions
	}
	for _, c := range run.consumers {
		queues := b.queues[c.group]
		if queues == nil || c.topic != e.topic {
			continue
		}
		queue := &queues[key%modelBrokerPartitions]
		if run.world.perfect {
			*queue = append(*queue, e)
			continue
		}
		copies := 1
		switch {
		case b.dead || run.chance(10):
			copies = 0
			run.note("the broker loses %v for %s", e, c.group)
		case run.chance(10):
			copies = 2
		}
		for range copies {
			*queue = append(*queue, e)
			if last := len(*queue) - 1; run.chance(25) {
				other := last - run.random(min(last, 8)+1)
				(*queue)[last], (*queue)[other] = (*queue)[other], (*queue)[last]
			}
		}
	}
}

// subscribe creates the group's queues if they do not exist. Earlier messages are not delivered.
func (b *modelBroker) subscribe(group string) {
	if b.queues[group] == nil {
		b.queues[group] = &[modelBrokerPartitions][]modelEnvelope{}
	}
}

// receive takes a message from a random partition of the group.
func (b *modelBroker) receive(group string) (modelEnvelope, bool) {
	queues := b.queues[group]
	first := b.run.random(modelBrokerPartitions)
	for i := range modelBrokerPartitions {
		queue := &queues[(first+i)%modelBrokerPartitions]
		if len(*queue) > 0 {
			e := (*queue)[0]
			*queue = (*queue)[1:]
			return e, true
		}
	}
	return modelEnvelope{}, false
}
