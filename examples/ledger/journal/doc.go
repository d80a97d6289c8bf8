// Package journal reads double-entry journals in the format of "hledger print -O csv". Each row is a posting, and
// consecutive rows with the same txnidx form an entry. The package also validates entries, and derives the keys that
// identify duplicates when a file is imported again.
//
//	keys := journal.NewKeyer()
//	for entry, err := range journal.Read(f, "journal.csv") {
//		if err != nil {
//			return err // file, line, column, value, remedy
//		}
//		if err := journal.Check(entry); err != nil {
//			return err // the rule and the line
//		}
//		post(keys.Key(entry), entry)
//	}
//
// # Guarantees
//
//   - [Read] yields only complete entries: it waits for the first row of the next entry, or the end of the file. It
//     stops at the first error and yields no part of the entry that contains it.
//   - Amounts are decimals of at most 19 digits, never floats. A longer amount is an error and is never rounded.
//   - Line numbers count the lines of the file, so they stay correct after a quoted field that spans several lines.
//   - Read buffers one entry, of at most [MaxPostings] rows of [MaxRow] bytes. To resolve an ambiguous date or amount,
//     it buffers up to 10,000 more rows or 4 MiB. It also retains two integers per entry, to detect a reused txnidx. A
//     [Keyer] retains 32 bytes and a counter per distinct entry.
//   - A key depends only on the entry's content and on the number of equal entries before it in the file. Line endings,
//     a byte order mark, column order, unused columns, txnidx and trailing zeros do not change it.
//
// # Input
//
// The header must name the columns txnidx, date, description, account, amount and commodity, in any order. Other columns
// are allowed, and a warning names those that are not read.
//
// The text is UTF-8, or UTF-16 with a byte order mark. Fields are separated by commas, semicolons or tabs. Header case,
// title lines, blank rows and spaces around a field are ignored.
// A header without rows is an empty journal; a file without a header is an error.
// The commodity may be empty, as hledger prints it for a bare number. The rows of an entry must agree on date and
// description. Accents are composed (Unicode NFC), so both ways to write é give the same name.
//
// An account in brackets or parentheses marks a virtual posting; see [Kind]. In the optional column posting-comment,
// "date:DATE" or "[DATE]" gives a posting its own date.
//
// A date has a four-digit year: 2025-01-31, 2025/1/31, 31.01.2025, 31 Jan 2025. 01/02/2025 is accepted only if other
// dates in the file show the order of day and month.
//
// An amount has a decimal point or comma, and may have digit groups or an exponent. In 1,250 and 1.250, the mark is
// read as a decimal mark if the file's other amounts show that, or if the file is an unmodified hledger export. In a
// comma-separated file without decimal commas, a point is always a decimal mark. Otherwise the amount is rejected as
// ambiguous.
//
// # Caveats
//
//   - A file truncated between two rows, or inside an unquoted last field, looks complete. hledger quotes every field,
//     and [Check] rejects a truncated entry if it does not balance.
//   - [Check] knows no prices. An entry that exchanges commodities needs a positive and a negative posting, but their
//     values are not compared.
//
// # Errors
//
//	*SyntaxError, matches ErrSyntax   the file is malformed; correct the line that the error names
//	*RuleError, matches ErrRule       the entry is well-formed but breaks a rule of bookkeeping
//	any other error                   reading failed; the cause is wrapped
//
// All functions are safe for concurrent use. A [Keyer] and the iterator that [Read] returns are not.
package journal
