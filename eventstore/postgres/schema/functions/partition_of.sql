-- FNV-1a, 64 bit, of the key's UTF-8 bytes, modulo n: the partition of a partition key. The state is kept in two
-- halves of 32 bit, since bigint is signed; the prime is 2^40 + 435.
CREATE OR REPLACE FUNCTION {schema}.partition_of(key text, n integer)
 RETURNS integer
 LANGUAGE plpgsql
 IMMUTABLE PARALLEL SAFE STRICT
AS $function$
DECLARE
  bytes bytea  := convert_to(key, 'UTF8');
  hi    bigint := 3421674724;  -- 0xcbf29ce4
  lo    bigint := 2216829733;  -- 0x84222325
  low   bigint;
BEGIN
  FOR i IN 0 .. length(bytes) - 1 LOOP
    lo  := lo # get_byte(bytes, i);
    low := lo * 435;
    hi  := (hi * 435 + (low >> 32) + (lo << 8)) & 4294967295;
    lo  := low & 4294967295;
  END LOOP;
  RETURN (((hi % n) * (4294967296 % n) + lo % n) % n)::int;
END $function$;
