-- Computes the non-zero balances with DuckDB, from the history files alone:
--
--   ledger export-history lake
--   duckdb < balances.sql
.read lake/columns.sql
.mode csv

WITH postings AS (
  SELECT aggregate_id AS account, payload ->> 'Commodity' AS commodity, payload ->> 'Amount' AS amount
    FROM history('lake/*.jsonl.gz')
   WHERE type = 'account.posted'
), totals AS (
  -- An amount has at most 19 digits, so this type never rounds it.
  SELECT account, commodity, sum(amount::DECIMAL(38, 19)) AS total, max(length(split_part(amount, '.', 2))) AS places
    FROM postings
   GROUP BY account, commodity
)
-- A balance has as many decimal places as its most precise amount.
SELECT account, commodity, rtrim(left(total::VARCHAR, strpos(total::VARCHAR, '.') + places), '.') AS balance
  FROM totals
 WHERE total <> 0
 ORDER BY account, commodity;
