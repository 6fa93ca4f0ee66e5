"""Posts each message to a chat room."""

import json

from cronstable import api


class Chat:
    def __init__(self, settings: api.Section, host: api.Host) -> None:
        self._room = str(settings["room"])
        self._token = api.SecretSource.of(settings["token"]) or api.SecretSource()
        self._host = host

    async def send(self, message: api.Message) -> None:
        variables = api.template_variables(message)
        text = f"{variables['subject']}\n\n{variables['short_message']}"
        body = json.dumps({"text": text}).encode()
        token = await self._token.reveal(self._host)
        headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
        http = api.with_proxy(self._host.http)
        answer = await http.request("POST", self._room, headers=headers, content=body, timeout=10)
        api.check_delivery(answer, f"the chat answers {answer.status}", self._host.clock.now().wall)
