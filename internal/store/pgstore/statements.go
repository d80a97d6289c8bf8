package pgstore

import (
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/store/appendsql"
	"github.com/daybook-go/daybook/internal/store/eventindex"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/importer"
	"github.com/daybook-go/daybook/internal/store/migrator"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/streamread"
	"github.com/daybook-go/daybook/internal/store/tagsql"
)

// statements holds the store's SQL, expanded for its schema.
type statements struct {
	appends                                                                           appendsql.Statements
	streams                                                                           streamread.Statements
	lockOne, lockAll, applySettings, restoreSettings, saveSettings                    string
	beforeAppend, afterAppend, passGate                                               string
	searchIDs, streamHead, lifecycle                                                  string
	page, pageFiltered, pageManyTypes                                                 eventindex.Page
	safeHead, lastDrawn                                                               string
	sequence, sequenceScan, sequenceSettings, outboxKey, outboxRange                  string
	blocker, ensureRanges, rangesTop, notify                                          string
	requireHistory, requireMessages, beforePage, afterLastPage                        string
	snapshotLoad, snapshotSave, snapshotSavePersonal, snapshotTrim                    string
	snapshotDelete, snapshotDeleteMany                                                string
	outbox, outboxPartition, outboxTopic, outboxPartitionTopic                        string
	outboxSettings, news, beforeNews, afterNews, readBack, commits                    string
	secret, lockKey, lockKeyOne, holdKey, firstOutcome, turnOutcomes                  string
	outboxCleaned, outboxCleanedTopic, epochs, declareLost, raiseCleaned, dropCleaned string

	bounds  *eventlog.Bounds
	imports importer.Statements
	tags    *tagsql.Tags // set when the secret has been read
}

func newStatements(schema string) statements {
	x := func(sql string) string { return migrator.Expand(sql, schema) }
	return statements{
		appends: appendsql.New(schema), lockOne: x(lockOneSQL), lockAll: x(lockAllSQL),
		applySettings: x(applySettingsSQL), restoreSettings: x(restoreSettingsSQL), saveSettings: x(saveSettingsSQL), searchIDs: x(searchIDsSQL),
		streams: streamread.NewStatements(schema), streamHead: x(streamHeadSQL), lifecycle: x(lifecycleSQL),
		safeHead: x(eventlog.SafeHeadSQL), lastDrawn: x(eventlog.LastDrawnSQL),
		sequence: x(keyStreamsSQL), sequenceScan: x(keyScanSQL), sequenceSettings: x(keySettingsSQL), outboxKey: x(outboxKeySQL), outboxRange: x(outboxRangeSQL),
		blocker: x(eventlog.BlockerSQL), ensureRanges: x(ensureRangesSQL), rangesTop: x(rangesTopSQL), notify: x(notifySQL),
		requireHistory: x(eventlog.RequireHistorySQL), requireMessages: x(eventlog.RequireMessagesSQL),
		snapshotLoad: x(snapshotLoadSQL),
		snapshotSave: x(snapshotSaveSQL), snapshotSavePersonal: x(snapshotSavePersonalSQL), snapshotTrim: x(snapshotTrimSQL),
		snapshotDelete: x(snapshotDeleteSQL), snapshotDeleteMany: x(snapshotDeleteManySQL),
		outbox: x(outboxAllSQL), outboxPartition: x(outboxPartitionSQL), outboxTopic: x(outboxTopicSQL),
		outboxPartitionTopic: x(outboxPartitionTopicSQL), outboxCleaned: x(afterOutboxSQL), outboxCleanedTopic: x(afterTopicSQL), outboxSettings: x(outboxSettingsSQL), epochs: x(epochsSQL),
		news: x(newsSQL), beforeNews: x(beforeNewsSQL), afterNews: x(afterNewsSQL), readBack: x(readBackSQL), commits: x(commitsSQL),
		secret: x(secretSQL), lockKey: x(lockKeySQL), lockKeyOne: x(lockKeyOneSQL), holdKey: x(holdKeySQL),
		firstOutcome: x(firstOutcomeSQL), turnOutcomes: x(turnOutcomesSQL),
		declareLost: x(declareLostSQL), raiseCleaned: x(raiseCleanedSQL), dropCleaned: x(dropCleanedSQL),
		page:          eventindex.NewPage(schema),
		pageFiltered:  eventindex.NewFilteredPage(schema, upcast.SelectsSQL),
		pageManyTypes: eventindex.NewFilteredPage(schema, upcast.SelectsHashedSQL),
		beforePage:    x(beforePageSQL),
		afterLastPage: x(afterLastPageSQL),
		beforeAppend:  x(applySettingsSQL + ", " + eventlog.AdmitSQL + ", " + eventlog.PassGateSQL),
		afterAppend:   x(restoreSettingsSQL + ", " + eventlog.NoteAppendSQL),
		passGate:      x("SELECT " + eventlog.PassGateSQL),
		bounds:        new(eventlog.Bounds),
		imports:       importer.NewStatements(schema, applySettingsSQL, restoreSettingsSQL, lockAllSQL),
	}
}

const (
	// applySettingsSQL applies the settings of setSession to one transaction. restoreSettingsSQL restores the planner
	// settings before the application's code runs in that transaction.
	applySettingsSQL = `
SELECT set_config('daybook.seqscan', coalesce(nullif(current_setting('daybook.seqscan_outside', true), ''), current_setting('enable_seqscan')), true),
       ` + pgsql.NoSeqScanSQL + `,
       set_config('daybook.jit', coalesce(nullif(current_setting('daybook.jit_outside', true), ''), current_setting('jit')), true),
       ` + pgsql.NoJITSQL + `, ` + pgsql.ShowWarningsSQL + `,
       set_config('synchronous_commit',
                  CASE current_setting('synchronous_commit') WHEN 'off' THEN 'on' ELSE current_setting('synchronous_commit') END, true)`

	// saveSettingsSQL records the original planner settings, for a transaction that runs applySettingsSQL more than
	// once.
	saveSettingsSQL = `
SELECT set_config('daybook.seqscan_outside', current_setting('enable_seqscan'), true), set_config('daybook.jit_outside', current_setting('jit'), true)`

	restoreSettingsSQL = `
SELECT set_config('enable_seqscan', coalesce(nullif(current_setting('daybook.seqscan', true), ''), 'on'), true),
       set_config('jit', coalesce(nullif(current_setting('daybook.jit', true), ''), 'on'), true)`
)
