-- Tenants: deletion.
--
-- Serves programs from version 4 on.

SELECT 1;
