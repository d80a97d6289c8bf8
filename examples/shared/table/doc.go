// Package table reads delimited text files as editors and spreadsheets save them.
//
// Text is UTF-8, or UTF-16 with a byte order mark. Lines end in LF, CRLF or CR. Fields are separated by
// commas, semicolons or tabs. Column names match regardless of case, spaces, hyphens and underscores. Spaces around a
// field are dropped. Blank rows are skipped, as are up to 50 title lines above a header that lies within the first 16 KiB.
//
// A [Reader] holds one row of at most [MaxRow] bytes. Malformed input yields an [*Error]; any other error comes from
// the underlying reader.
package table
