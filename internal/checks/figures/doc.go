// Package figures stores the benchmarks' results in bench/figures.json, and writes the tables that publish them.
//
// A page lists the rows of a table in a comment. Everything between that comment and the end marker is generated:
//
//	<!-- figures
//	ledger/hot | transfer rate, one hot account
//	peers/load | bare store: load of 1,000 events @ hand-written pgx | Load rate
//	-->
//	<!-- end figures -->
//
// A row has the entry, the figure's name, and optionally a label to show instead of that name. If an entry has two
// figures of one name, "@" adds the baseline. The baseline, the numbers and the machine in a table always come from one
// stored figure, so a value cannot stand beside another figure's baseline. A page names each figure at most once.
//
// The row "missed" stands for all figures that miss their bound, and "others" for all that the page has not named
// above. A table that opens with "<!-- figures with bounds" also shows each figure's entry, bound and verdict.
//
// `make figures` rewrites the tables. After a change to a list of rows, run:
//
//	go test ./internal/checks/docs -run TestFigures -update
package figures
