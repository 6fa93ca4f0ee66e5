// Returns the page's accessibility problems: names, roles, keyboard use and contrast.
() => {
  const problems = [];
  const visible = (element) => element.checkVisibility({ opacityProperty: true, visibilityProperty: true });
  const describe = (element) => `${element.tagName.toLowerCase()}${element.id ? `#${element.id}` : ""}${typeof element.className === "string" && element.className ? `.${element.className}` : ""} ${(element.textContent ?? "").trim().slice(0, 30)}`;
  const label = (element) => {
    const by = (element.getAttribute("aria-labelledby") ?? "").split(" ").filter(Boolean).map((id) => document.getElementById(id)?.textContent ?? "").join(" ");
    const labels = [...(element.labels ?? [])].map((one) => one.textContent).join(" ");
    return (by || element.getAttribute("aria-label") || labels || element.textContent || "").trim();
  };
  for (const element of document.querySelectorAll("button, a[href], input, select, [role=tab], [role=img], [role=table], [role=grid], [role=gridcell], [role=region], [role=tabpanel], dialog, nav, aside:not([hidden])")) {
    if (visible(element) && !label(element)) problems.push(`no name: ${describe(element)}`);
  }
  const ids = [...document.querySelectorAll("[id]")].map((element) => element.id);
  problems.push(...ids.filter((id, index) => ids.indexOf(id) !== index).map((id) => `two elements are called ${id}`));
  for (const name of ["aria-controls", "aria-labelledby", "aria-describedby", "for"]) {
    for (const element of document.querySelectorAll(`[${name}]`)) if (!document.getElementById(element.getAttribute(name))) problems.push(`${name} leads nowhere: ${describe(element)}`);
  }
  const within = { row: "[role=table], [role=rowgroup]", cell: "[role=row]", gridcell: "[role=row]", columnheader: "[role=row]", rowheader: "[role=row]", tab: "[role=tablist]" };
  for (const [role, parent] of Object.entries(within)) {
    for (const element of document.querySelectorAll(`[role=${role}]`)) {
      if (!element.parentElement.closest(parent)) problems.push(`${role} outside of ${parent}: ${describe(element)}`);
    }
  }
  const levels = [...document.querySelectorAll("h1, h2, h3, h4")].filter(visible).map((element) => Number(element.tagName[1]));
  if (levels.filter((level) => level === 1).length !== 1) problems.push("not one h1");
  levels.forEach((level, index) => { if (index && level > levels[index - 1] + 1) problems.push(`h${level} after h${levels[index - 1]}`); });
  if (!document.documentElement.lang) problems.push("no language");
  if (!document.querySelector("main") || !document.querySelector("header") || !document.querySelector("nav")) problems.push("a landmark is missing");
  for (const element of document.querySelectorAll("[tabindex]")) if (element.tabIndex > 0) problems.push(`tabindex above 0: ${describe(element)}`);
  for (const element of document.querySelectorAll("button, input, select")) {
    const box = element.getBoundingClientRect();
    const inline = element.classList.contains("name") || ["checkbox"].includes(element.type);
    if (visible(element) && box.width && !inline && (box.width < 24 || box.height < 24)) problems.push(`too small to hit: ${describe(element)}`);
  }

  const paint = document.createElement("canvas").getContext("2d", { willReadFrequently: true });
  const colour = (css) => { paint.clearRect(0, 0, 1, 1); paint.fillStyle = css; paint.fillRect(0, 0, 1, 1); const [r, g, b, a] = paint.getImageData(0, 0, 1, 1).data; return [r, g, b, a / 255]; };
  const blend = ([r, g, b, a], [R, G, B]) => [r * a + R * (1 - a), g * a + G * (1 - a), b * a + B * (1 - a), 1];
  const findBackground = (element) => {
    const layers = [];
    for (let one = element; one; one = one.parentElement) {
      const layer = colour(getComputedStyle(one).backgroundColor);
      layers.push(layer);
      if (layer[3] === 1) break;
    }
    return layers.reverse().reduce((below, layer) => blend(layer, below), [255, 255, 255, 1]);
  };
  const computeLuminance = ([r, g, b]) => [r, g, b].map((value) => value / 255).map((value) => (value <= 0.04045 ? value / 12.92 : ((value + 0.055) / 1.055) ** 2.4)).reduce((sum, value, index) => sum + value * [0.2126, 0.7152, 0.0722][index], 0);
  const textNodes = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
  while (textNodes.nextNode()) {
    const element = textNodes.currentNode.parentElement;
    if (!textNodes.currentNode.data.trim() || !visible(element) || element.closest(".visually-hidden, [aria-disabled=true], .skip, noscript, .lost")) continue;
    const style = getComputedStyle(element);
    const back = findBackground(element);
    const front = blend(colour(style.color), back);
    const [high, low] = [computeLuminance(front), computeLuminance(back)].sort((a, b) => b - a);
    const ratio = (high + 0.05) / (low + 0.05);
    const size = parseFloat(style.fontSize);
    const large = size >= 24 || (size >= 18.66 && Number(style.fontWeight) >= 700);
    if (ratio < (large ? 3 : 4.5)) problems.push(`contrast ${ratio.toFixed(2)}: ${describe(element)}`);
  }
  return [...new Set(problems)];
}
