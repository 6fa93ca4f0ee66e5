"""A shop that takes orders over HTTP. Its jobs are commands of ``flask``, and know nothing of cronstable."""

import logging
import os
import platform

import click
import flask
import psycopg

app = flask.Flask(__name__)
app.logger.setLevel(logging.INFO)  # Flask logs to stderr.


def query(statement, *values):
    with psycopg.connect(os.environ["DATABASE_URL"]) as database:
        cursor = database.execute(statement, values)
        return cursor.fetchall() if cursor.description else []


@app.post("/orders/<customer>")
def order(customer):
    return query("INSERT INTO orders (customer) VALUES (%s) RETURNING id", customer), 201


@app.get("/orders")
def list_orders():
    return query("SELECT id, customer, state FROM orders ORDER BY id")


@app.cli.command()
def migrate():
    """Create the table."""
    query("CREATE TABLE IF NOT EXISTS orders (id serial, customer text, state text DEFAULT 'new')")


@app.cli.command()
def ship():
    """Ship the new orders."""
    orders = query("UPDATE orders SET state = 'shipped' WHERE state = 'new' RETURNING id")
    app.logger.info("shipped %d orders, on Python %s", len(orders), platform.python_version())


@app.cli.command()
@click.argument("customer")
def invoice(customer):
    """Bill a customer for the shipped orders."""
    orders = query(
        "UPDATE orders SET state = 'billed' WHERE state = 'shipped' AND customer = %s RETURNING id", customer
    )
    app.logger.info("billed %s for %d orders", customer, len(orders))


@app.cli.command()
def prune():
    """Delete the billed orders."""
    orders = query("DELETE FROM orders WHERE state = 'billed' RETURNING id")
    app.logger.info("deleted %d orders", len(orders))
