package delivery_test

// This file lists the rules of the protocol, and the expected effect of removing each one.

// modelWorld sets the kinds and rates of failures in a run.
type modelWorld struct {
	perfect   bool            // nothing crashes, and the broker keeps the order of every key
	restores  int             // percent of runs in which the store goes back to a backup
	disturbs  int             // percent of steps with a takeover, a crash, a freeze or a thaw of a relay
	cleans    int             // percent of steps that run a step of cleanup
	opening   func(*modelRun) // runs first, if not nil
	retention int64           // positions that a group may be behind before it is declared lost
	batches   bool            // the relays also publish batches
	rejects   int             // percent of messages that the broker rejects until an operator fixes the cause
}

// modelRules selects the rules to break. The zero value is the correct protocol.
type modelRules struct {
	// The log and its pages.
	unsafeHead      bool
	rowsCrossBlocks bool
	openForgotten   bool
	openCounted     bool
	pageNotCut      bool
	rowByRow        bool
	tiesCut         bool

	// The relay.
	previousFromPage       bool
	previousFromCheckpoint bool
	tailsInMemory          bool
	noFence                bool
	fenceWithoutEpoch      bool
	headsBeyondSent        bool
	headIsPrevious         bool
	noHeads                bool
	relayTrustsRows        bool
	checkpointFirst        bool
	keyIsStream            bool
	partialBatchIsSent     bool

	// The consumer.
	nothingDropped     bool
	gapsIgnored        bool
	droppedAfterGap    bool
	onlyExact          bool
	filledFromLog      bool
	startAnywhere      bool
	checkpointsApart   bool
	silenceTrusted     bool
	noEpoch            bool
	commitWithoutEpoch bool

	// Rejected messages.
	noMarkers                                          bool
	chainRelinked                                      bool
	blockedByKeyOnly                                   bool
	blockedForgotten                                   bool
	nothingQueues                                      bool
	releasedAtOnce                                     bool
	discardUnannounced                                 bool
	markersIgnored                                     bool
	redrivenByChain, redrivenUnordered, redrivenAtOnce bool
	rowsForRedriven                                    bool
	notJoined                                          bool
	rowsApart                                          bool
	blockedCleaned                                     bool

	// Cleanup.
	droppedOnceSent     bool
	droppedBeforeRaised bool
	cleanedUnread       bool
	cleanedReadFirst    bool
}

// modelVariant breaks one rule.
type modelVariant struct {
	name      string
	breakRule func(*modelRules)
	world     modelWorld
	// minFaultPercent is the minimum percentage of runs with faults. 0 means that no run may have any, because the rule is only
	// an optimization.
	minFaultPercent int
}

// usualWorld is the scenario of TestModel. The others stress the failures that particular rules guard against.
var (
	usualWorld    = modelWorld{batches: true, restores: 25, disturbs: 3, cleans: 2, retention: 25}
	restoredWorld = modelWorld{restores: 100, disturbs: 3, cleans: 2, retention: 25}
	takenWorld    = modelWorld{opening: (*modelRun).frozenOverTakeover, disturbs: 3, cleans: 2, retention: 25}
	lateWorld     = modelWorld{opening: (*modelRun).frozenOverCleaning, disturbs: 3, cleans: 2, retention: 25}
	frozenWorld   = modelWorld{opening: (*modelRun).frozenOverRestore, disturbs: 3, cleans: 2, retention: 25}
	cleanedWorld  = modelWorld{disturbs: 5, cleans: 12, retention: 6}
	lateRefusals  = modelWorld{rejects: 10, disturbs: 20, cleans: 4, retention: 25}
	batchedWorld  = modelWorld{batches: true, rejects: 10, disturbs: 5, cleans: 4, retention: 25}
	refusedWorld  = modelWorld{rejects: 10, disturbs: 5, cleans: 4, retention: 25}
)

func modelVariants() []modelVariant {
	return []modelVariant{
		{"read up to the highest committed position", func(r *modelRules) { r.unsafeHead = true }, usualWorld, 30},
		{"rows span blocks", func(r *modelRules) { r.rowsCrossBlocks = true }, usualWorld, 45},
		{"rows that begin before the checkpoint are ignored", func(r *modelRules) { r.openForgotten = true }, usualWorld, 50},
		{"rows that begin before the checkpoint count toward the page limit", func(r *modelRules) { r.openCounted = true }, usualWorld, 7},
		{"a page is not cut where the next row begins", func(r *modelRules) { r.pageNotCut = true }, usualWorld, 45},
		{"rows are published one by one, not by position", func(r *modelRules) { r.rowByRow = true }, usualWorld, 50},
		{"a page is cut between two topics of one position", func(r *modelRules) { r.tiesCut = true }, usualWorld, 50},

		{"previous is the checkpoint before the page", func(r *modelRules) { r.previousFromPage = true }, usualWorld, 50},
		{"tails are kept in memory across a takeover", func(r *modelRules) { r.tailsInMemory = true }, usualWorld, 40},
		{"checkpoint and tails are not fenced", func(r *modelRules) { r.noFence = true }, takenWorld, 15},
		{"the fence ignores the epoch", func(r *modelRules) { r.fenceWithoutEpoch = true }, frozenWorld, 5},
		{"the relay ignores the cleanup watermark", func(r *modelRules) { r.relayTrustsRows = true }, lateWorld, 40},
		{"heads go beyond the published messages", func(r *modelRules) { r.headsBeyondSent = true }, usualWorld, 50},

		{"duplicates are applied", func(r *modelRules) { r.nothingDropped = true }, usualWorld, 50},
		{"gaps are ignored", func(r *modelRules) { r.gapsIgnored = true }, usualWorld, 50},
		{"gaps are filled from the log using the current routes", func(r *modelRules) { r.filledFromLog = true }, usualWorld, 50},
		{"a new consumer starts at the first message that it receives", func(r *modelRules) { r.startAnywhere = true }, usualWorld, 18},
		{"checkpoints and effects are committed separately", func(r *modelRules) { r.checkpointsApart = true }, usualWorld, 30},
		{"a silent broker is trusted", func(r *modelRules) { r.silenceTrusted = true }, usualWorld, 25},
		{"messages carry no epoch", func(r *modelRules) { r.noEpoch = true }, restoredWorld, 20},
		{"a consumer's commit ignores the epoch", func(r *modelRules) { r.commitWithoutEpoch = true }, restoredWorld, 3},

		{"a rejected message gets no skip marker", func(r *modelRules) { r.noMarkers = true }, refusedWorld, 50},
		{"a partly confirmed batch counts as sent", func(r *modelRules) { r.partialBatchIsSent = true }, batchedWorld, 50},
		{"the chain omits a rejected message", func(r *modelRules) { r.chainRelinked = true }, refusedWorld, 50},
		{"a subscription ignores skip markers", func(r *modelRules) { r.markersIgnored = true }, refusedWorld, 50},
		{"blocked keys are not committed with the checkpoint", func(r *modelRules) { r.blockedForgotten = true }, refusedWorld, 40},
		{"a key is released before its queue is redriven", func(r *modelRules) { r.releasedAtOnce = true }, refusedWorld, 40},
		{"discards are not announced", func(r *modelRules) { r.discardUnannounced = true }, refusedWorld, 20},
		{"a redriven message is checked only against the chain", func(r *modelRules) { r.redrivenByChain = true }, refusedWorld, 50},
		{"a redriven message overtakes an earlier one of its key", func(r *modelRules) { r.redrivenUnordered = true }, refusedWorld, 20},
		{"a redriven message beyond the chain is applied", func(r *modelRules) { r.redrivenAtOnce = true }, refusedWorld, 20},
		{"only redriven messages are checked against inbox rows", func(r *modelRules) { r.rowsForRedriven = true }, lateRefusals, 8},
		{"messages of a key with inbox rows are applied at once", func(r *modelRules) { r.notJoined = true }, lateRefusals, 2},
		{"inbox rows and checkpoints are committed separately", func(r *modelRules) { r.rowsApart = true }, refusedWorld, 20},
		{"cleanup does not wait for blocked keys", func(r *modelRules) { r.blockedCleaned = true }, refusedWorld, 20},
		// The next two cause no faults. Blocked keys are committed with the checkpoint, so no earlier message is
		// republished. And an inbox, unlike a plain subscriber, queues messages behind a skipped one by itself.
		{"a blocked key ignores its first position", func(r *modelRules) { r.blockedByKeyOnly = true }, refusedWorld, 0},
		{"messages after a rejected one are not blocked", func(r *modelRules) { r.nothingQueues = true }, refusedWorld, 0},

		{"rows are removed as soon as they are published", func(r *modelRules) { r.droppedOnceSent = true }, usualWorld, 50},
		{"rows are removed before the watermark is raised", func(r *modelRules) { r.droppedBeforeRaised = true }, cleanedWorld, 3},
		{"the consumer ignores the cleanup watermark", func(r *modelRules) { r.cleanedUnread = true }, cleanedWorld, 50},
		{"the watermark is read before the rows", func(r *modelRules) { r.cleanedReadFirst = true }, cleanedWorld, 4},

		{"a head becomes the predecessor of a message", func(r *modelRules) { r.headIsPrevious = true }, usualWorld, 0},
		{"previous is the checkpoint if that is later", func(r *modelRules) { r.previousFromCheckpoint = true }, usualWorld, 0},
		{"no heads", func(r *modelRules) { r.noHeads = true }, usualWorld, 0},
		{"the checkpoint moves before the messages are published", func(r *modelRules) { r.checkpointFirst = true }, usualWorld, 0},
		{"messages after a gap are dropped until the next poll", func(r *modelRules) { r.droppedAfterGap = true }, usualWorld, 0},
		{"a message that follows a head is dropped", func(r *modelRules) { r.onlyExact = true }, usualWorld, 0},
		{"the broker's key is the stream", func(r *modelRules) { r.keyIsStream = true }, usualWorld, 0},
	}
}
