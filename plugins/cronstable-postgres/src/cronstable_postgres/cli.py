"""The ``cronstable postgres`` command."""

import click

from cronstable_postgres.layout import IDENTIFIER_RULE, VERSION, is_identifier, render_grants, render_tables


def _check_name(context: click.Context, parameter: click.Parameter, name: str | None) -> str | None:
    if name is not None and not is_identifier(name):
        raise click.BadParameter(IDENTIFIER_RULE)
    return name


@click.group("postgres")
def postgres() -> None:
    """Set up a PostgreSQL database.

    \b
    cronstable postgres schema | psql app
    """


@postgres.command("schema")
@click.option("--schema", metavar="NAME", callback=_check_name, help="Create the tables in this schema.")
@click.option("--grant", metavar="ROLE", callback=_check_name, help="Let this role use the tables.")
def print_schema(schema: str | None, grant: str | None) -> None:
    """Print the SQL that creates the tables. It is safe to run twice.

    \b
    cronstable postgres schema --schema cron --grant cronstable | psql app
    """
    script = render_tables(schema, create_schema=True) + (render_grants(schema, grant) if grant else "")
    click.echo(f"-- cronstable table layout {VERSION}\nBEGIN;\n{script}COMMIT;")
