"""The programs of the shop: shop.py web | worker. Both exit when they can't reach the database at their start."""

import os
import signal
import sys
import time
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg2
import redis

queue = redis.Redis("redis.service.consul", socket_timeout=1)


def query(statement, *values):
    login = {"user": "postgres", "password": os.environ["DB_PASSWORD"], "connect_timeout": 2}
    with closing(psycopg2.connect(host="postgres.service.consul", **login)) as connection:
        connection.autocommit = True
        cursor = connection.cursor()
        cursor.execute(statement, values)
        return [row[0] for row in cursor] if cursor.description else []


def take_order(number):
    query("insert into orders values (%s, false) on conflict do nothing", number)
    try:
        queue.lpush("orders", number)
    except redis.RedisError as error:
        print("order", number, "is not queued:", error, flush=True)
    return [number]


class Orders(BaseHTTPRequestHandler):
    """/order/NUMBER stores an order, /orders and /shipped list them. Any other path needs no database."""

    def do_GET(self):
        _, route, *number = self.path.split("/")
        routes = {
            "order": lambda: take_order(int(number[0])),
            "orders": lambda: query("select number from orders"),
            "shipped": lambda: query("select number from orders where shipped"),
        }
        try:
            status, text = 200, str(routes.get(route, list)())
        except psycopg2.Error as error:
            status, text = 503, str(error)
        self.send_response(status)
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, *_):
        pass


def ship():
    numbers = [int(number) for number in queue.rpop("orders", 100) or []]
    query("update orders set shipped = true where number = any(%s)", numbers)


signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
query("create table if not exists orders (number int primary key, shipped bool)")
if sys.argv[1] == "web":
    ThreadingHTTPServer(("", 8080), Orders).serve_forever()
while True:
    try:
        ship()
    except (redis.RedisError, psycopg2.Error) as error:
        print(error, flush=True)
    time.sleep(2)
