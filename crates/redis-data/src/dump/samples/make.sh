#!/bin/sh
# Makes a sample: make.sh SERVER OUTPUT [SERVER OPTIONS]. Needs redis-cli.
# The LRU and LFU policies add an opcode before each key, and cluster mode one before each slot:
#   redis-7.0.rdb, valkey-9.1.rdb   --maxmemory-policy allkeys-lru
#   redis-8.0.rdb                   --maxmemory-policy allkeys-lfu
#   redis-8.6.rdb                   --cluster-enabled yes --bind 127.0.0.1 --port PORT
set -eu
server=$1 output=$2
shift 2
dir=$(mktemp -d)
"$server" --port 0 --unixsocket "$dir/socket" --dir "$dir" --save '' \
    --hash-max-ziplist-entries 3 --zset-max-ziplist-entries 3 --set-max-intset-entries 3 \
    --list-max-ziplist-size 8 --stream-node-max-entries 3 "$@" >"$dir/log" &
pid=$!
trap 'kill $pid; wait; rm -r "$dir"' EXIT
cli() { redis-cli -s "$dir/socket" "$@"; }
until cli PING >/dev/null 2>&1; do kill -0 $pid; sleep 0.1; done
if [ "$(cli CLUSTER ADDSLOTSRANGE 0 16383)" = OK ]; then
    until cli CLUSTER INFO | grep -q state:ok; do sleep 0.1; done
fi
x() { printf "%$1s" | tr ' ' x; }

# Each server rejects the commands that it does not have.
cli <<END | grep ERR || true
CONFIG SET set-max-listpack-entries 3
SET string "a\x00\xff"
SET empty ""
SET int8 -128
SET int16 -32768
SET int32 2147483647
SET compressed $(x 300)
SET expiring v PXAT 4102444800123
RPUSH list-small a 1
RPUSH list-large 0 12 127 -1 -4096 4095 -32768 -8388608 2147483647 -9223372036854775808 "" $(x 70) $(x 300) a
RPUSH list-long $(x 16378) a
SADD set-16 -1 2
SADD set-32 -1 70000
SADD set-64 -1 5000000000
SADD set-small a 1
SADD set-large a b c 1
ZADD zset-small -inf a 1.5 b 2 c
ZADD zset-large -inf a 1.5 b 2 c inf d
HSET hash-small a 1 b x
HSET hash-large a 1 b x c y d z
HSET fields-small a 1 b x
HSET fields-large a 1 b x c y d z
HPEXPIREAT fields-small 4102444800001 FIELDS 1 a
HPEXPIREAT fields-large 4102444800001 FIELDS 1 a
HPEXPIREAT fields-large 4102444900000 FIELDS 1 c
XADD stream 1-5 a 1 b 2
XADD stream 2-0 a 3 b 4
XADD stream 3-0 c 5
XADD stream 4-0 a 6
XADD stream 18446744073709551615-1 a 7
XGROUP CREATE stream busy 0
XREADGROUP GROUP busy ann COUNT 3 STREAMS stream >
XCLAIM stream busy ann 0 1-5 TIME 1000 RETRYCOUNT 2
XCLAIM stream busy bob 0 3-0 TIME 2000 RETRYCOUNT 7
XACK stream busy 2-0
XGROUP CREATECONSUMER stream busy cy
XNACK stream busy FAIL IDS 1 1-5 RETRYCOUNT 2
XGROUP CREATE stream done $
XGROUP CREATE stream new 0
XDEL stream 2-0
XADD stream-empty MAXLEN 0 7-7 a 1
XCFGSET stream-empty IDMP-DURATION 86400
XADD producers IDMP producer message * a 1
VADD vectors VALUES 2 1 2 a
ARSET array 0 short 1 1.5 "a longer string"
ARINSERT array 7
ARSET array 100000 far
FUNCTION LOAD "#!lua name=lib\nredis.register_function('f', function() return 1 end)"
SELECT 3
SET other v
SAVE
END
cp "$dir/dump.rdb" "$output"
