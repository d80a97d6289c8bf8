package pgsql

// Planner settings, as expressions for a SELECT list. Each lasts until the end of its transaction, so it works behind a
// pooler. Many of the store's tables are queues, whose statistics rarely describe their present contents.
const (
	// IndexScansSQL is for statements that have an index. A plan that was cached while a table was empty would keep its
	// sequential scan as the table grows. An unavoidable sequential scan then looks so costly that it would be compiled.
	IndexScansSQL = NoSeqScanSQL + `, ` + NoJITSQL
	// NoSeqScanSQL is [IndexScansSQL] for a caller that deals with compilation itself.
	NoSeqScanSQL = `set_config('enable_seqscan', 'off', true)`
	// SeqScansSQL allows sequential scans again, for a statement that reads most of a table.
	SeqScansSQL = `set_config('enable_seqscan', 'on', true)`
	// NoJITSQL prevents compilation, which takes longer than a short statement with a high estimate.
	NoJITSQL = `set_config('jit', 'off', true)`

	// IndexOrderSQL makes ORDER BY with LIMIT stop at its limit, instead of reading every match first.
	IndexOrderSQL = NoSortSQL + `, ` + NoBitmapScanSQL
	// NoSortSQL prefers the index that has the required order.
	NoSortSQL = `set_config('enable_sort', 'off', true)`
	// NoIncrementalSortSQL rules out an index that has only the first columns of that order.
	NoIncrementalSortSQL = `set_config('enable_incremental_sort', 'off', true)`
	// NoBitmapScanSQL prevents bitmap scans. They collect every match before they return one, and never mark the index
	// entries of removed rows as dead.
	NoBitmapScanSQL = `set_config('enable_bitmapscan', 'off', true)`

	// LookupJoinsSQL joins by one index lookup per row. The other methods read a whole index to find a few keys.
	LookupJoinsSQL = `set_config('enable_hashjoin', 'off', true), set_config('enable_mergejoin', 'off', true)`
	// NoNestedLoopSQL is for joins of two sets that may both be large. With a low estimate, a loop is quadratic.
	NoNestedLoopSQL = `set_config('enable_nestloop', 'off', true)`
	// TIDScansSQL is for statements that find rows by ctid, in case the server or the role has turned such scans off.
	TIDScansSQL = `set_config('enable_tidscan', 'on', true)`

	// GenericPlansSQL plans a prepared statement once. It is for frequent statements that take longer to plan than to run.
	GenericPlansSQL = `set_config('plan_cache_mode', 'force_generic_plan', true)`
	// CustomPlansSQL plans each execution with its arguments, which decide the index and the table partitions.
	CustomPlansSQL = `set_config('plan_cache_mode', 'force_custom_plan', true)`
)
